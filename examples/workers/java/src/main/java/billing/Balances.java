package billing;

import jakarta.persistence.EntityManager;
import jakarta.persistence.LockModeType;
import org.springframework.stereotype.Repository;

@Repository
class Balances {
  private final EntityManager entities;

  Balances(EntityManager entities) {
    this.entities = entities;
  }

  /** Returns the new balance as JSON. */
  String add(String account, long amount) {
    // A key has an order only within its subscription. So a deposit and a refund can run at once, and need the lock.
    entities.createNativeQuery("INSERT INTO balances VALUES (?, 0) ON CONFLICT DO NOTHING").setParameter(1, account).executeUpdate();
    var row = entities.find(Balance.class, account, LockModeType.PESSIMISTIC_WRITE);
    row.balance += amount;
    entities.createNativeQuery("SELECT outbox.enqueue('receipts', CAST(? AS text), CAST(? AS text))")
        .setParameter(1, amount).setParameter(2, account).getSingleResult();
    return "{\"balance\": " + row.balance + "}";
  }
}
