import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;

/** Adds each deposit (key: the account, payload: the amount) to its balance, once. See docs/inbox.md. */
public class Worker {
  static final String RECEIVE = "SELECT lease, key, payload FROM outbox.receive('billing', 10, '5 s')";
  static final String DEPOSIT = """
      INSERT INTO balances (account, balance) VALUES (?, ?)
      ON CONFLICT (account) DO UPDATE SET balance = balances.balance + excluded.balance""";

  public static void main(String[] arguments) throws InterruptedException {
    while (true) {
      try (var db = DriverManager.getConnection("jdbc:" + System.getenv("DATABASE_URL"))) {
        while (true) work(db);
      } catch (SQLException error) {
        System.err.println("connecting again: " + error);
        Thread.sleep(1000);
      }
    }
  }

  static void work(Connection db) throws SQLException {
    db.setAutoCommit(true); // The leases are committed before the work begins.
    try (var receive = db.prepareStatement(RECEIVE); var records = receive.executeQuery()) {
      db.setAutoCommit(false);
      while (records.next()) handle(db, records.getString("lease"), records.getString("key"), records.getString("payload"));
    }
  }

  static void handle(Connection db, String lease, String account, String amount) throws SQLException {
    try {
      execute(db, DEPOSIT, account, Long.parseLong(amount));
      execute(db, "SELECT outbox.complete(?)", lease);
      db.commit();
    } catch (SQLException | RuntimeException error) {
      db.rollback();
      execute(db, "SELECT outbox.fail(?, ?)", lease, error.toString());
      db.commit();
    }
  }

  static void execute(Connection db, String sql, Object... values) throws SQLException {
    try (var statement = db.prepareStatement(sql)) {
      for (int i = 0; i < values.length; i++) statement.setObject(i + 1, values[i]);
      statement.execute();
    }
  }
}
