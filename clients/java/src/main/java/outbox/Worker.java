package outbox;

import com.zaxxer.hikari.HikariDataSource;
import java.time.Duration;
import java.time.OffsetDateTime;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.jdbc.DataSourceUnwrapper;
import org.springframework.context.SmartLifecycle;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.PlatformTransactionManager;

/** Gives each record of a consumer's inboxes to the Handler bean that has the name of its subscription. */
public class Worker implements SmartLifecycle {
  /** Runs in the transaction that completes the record, and returns JSON or null. Any exception rolls it back. */
  public interface Handler {
    String handle(InboxRecord record) throws Exception;
  }

  /** The key and the payload are null if they are missing or are not text. The headers are JSON. */
  public record InboxRecord(String lease, UUID recordId, String subscription, String topic, int partition, long offset,
      String key, String payload, byte[] keyBytes, byte[] payloadBytes, String headers, OffsetDateTime timestamp,
      String messageId, int attempt) {
    /** For the log. It has neither the key nor the payload, which may be personal data. */
    @Override public String toString() {
      return "record %s of %s (%s, partition %d, offset %d)".formatted(recordId, subscription, topic, partition, offset);
    }
  }

  /** A handler throws this to make its record a dead record at once. */
  @SuppressWarnings("serial")
  public static class DoNotRetry extends RuntimeException {
    public DoNotRetry(String reason) { super(reason); }
  }

  static final Logger log = LoggerFactory.getLogger(Worker.class);

  @Value("${outbox.consumer}") String consumer;
  @Value("${outbox.concurrency:8}") int concurrency;
  @Value("${outbox.lease-time:30s}") Duration leaseTime;
  @Value("${outbox.longest-work:15m}") Duration longestWork;
  @Value("${outbox.auto-startup:true}") boolean autoStartup;
  @Autowired Map<String, Handler> handlers;
  @Autowired JdbcTemplate db;
  @Autowired PlatformTransactionManager transactions;

  private volatile Loop loop;
  private Thread thread;

  /** For tests: handles all waiting records in the caller's transaction, and throws what a handler throws. */
  public void handleWaiting() throws Exception {
    List<InboxRecord> records;
    while (!(records = db.query(Loop.RECEIVE, Loop.RECORD, consumer, 1, "0")).isEmpty()) {
      new Attempt(this, records.get(0)).run();
    }
  }

  @Override public boolean isAutoStartup() { return autoStartup; }
  @Override public boolean isRunning() { return loop != null && !loop.stopping; }

  @Override public void start() {
    var pool = DataSourceUnwrapper.unwrap(db.getDataSource(), HikariDataSource.class);
    if (pool == null) throw new IllegalStateException("the worker needs a DataSource of HikariCP, which is Spring Boot's default");
    int poolSize = pool.getMaximumPoolSize() < 1 ? 10 : pool.getMaximumPoolSize(); // Some versions report their default as -1.
    int places = Math.min(concurrency, poolSize);
    if (places < concurrency) log.warn("only {} handlers run at a time, since the pool is no larger", places);
    loop = new Loop(this, new Session(pool, "outbox-" + consumer), places);
    thread = new Thread(loop, "outbox-" + consumer);
    thread.start();
  }

  /** Waits for the handlers that run. Spring calls this before it closes the pool and the EntityManagerFactory. */
  @Override public void stop() {
    if (loop == null) return;
    loop.stopping = true;
    try {
      thread.join();
    } catch (InterruptedException interrupted) {
      Thread.currentThread().interrupt();
    }
  }
}
