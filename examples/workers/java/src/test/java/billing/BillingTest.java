package billing;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.annotation.Transactional;
import outbox.Worker;

@SpringBootTest(properties = "outbox.auto-startup=false")
@Transactional // Each test rolls back.
class BillingTest {
  @Autowired JdbcTemplate db;
  @Autowired Worker worker;

  @Test
  void aRefundIsSubtractedFromTheDeposits() throws Exception {
    db.execute("SELECT outbox.add_record_for_tests('deposits', '100', 'ann')");
    db.execute("SELECT outbox.add_record_for_tests('refunds', '30', 'ann')");

    worker.handleWaiting();

    assertEquals(70, db.queryForObject("SELECT balance FROM balances WHERE account = 'ann'", Long.class));
  }
}
