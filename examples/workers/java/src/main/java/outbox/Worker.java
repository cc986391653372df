package outbox;

import com.zaxxer.hikari.HikariDataSource;
import java.sql.SQLException;
import java.time.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import java.util.concurrent.locks.ReentrantLock;
import org.slf4j.*;
import org.springframework.beans.factory.annotation.*;
import org.springframework.boot.jdbc.DataSourceUnwrapper;
import org.springframework.context.SmartLifecycle;
import org.springframework.jdbc.UncategorizedSQLException;
import org.springframework.jdbc.core.*;
import org.springframework.transaction.*;
import org.springframework.transaction.support.TransactionTemplate;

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

  private record Lease(InboxRecord record, long beganAt, long extendAt) {}

  private static final Logger log = LoggerFactory.getLogger(Worker.class);
  private static final long SECOND = 1_000_000_000;
  private static final RowMapper<InboxRecord> RECORD = new DataClassRowMapper<>(InboxRecord.class);
  private static final String RECEIVE = "SELECT * FROM outbox.receive(?, ?, ?::interval)";
  private static final String LEASE_RAN_OUT = "SELECT true FROM outbox.inbox WHERE record_id = ? AND error_code = '57014'";
  // Anybody may have written the header, so only one of the right form is passed on. Other headers of the setting stay.
  private static final String PASS_ON_TRACE = """
      SELECT set_config('outbox.headers', jsonb_strip_nulls(
        coalesce(nullif(current_setting('outbox.headers', true), ''), '{}')::jsonb ||
        jsonb_build_object('traceparent', substring(?::jsonb ->> 'traceparent' FROM '^[0-9a-f-]{55}$')))::text, true)""";

  @Value("${outbox.consumer}") private String consumer;
  @Value("${outbox.concurrency:8}") private int concurrency;
  @Value("${outbox.lease-time:30s}") private Duration leaseTime;
  @Value("${outbox.longest-work:15m}") private Duration longestWork;
  @Value("${outbox.auto-startup:true}") private boolean autoStartup;
  @Autowired private Map<String, Handler> handlers;
  @Autowired private JdbcTemplate db;
  @Autowired private PlatformTransactionManager transactions;

  private final Map<String, Lease> leases = new ConcurrentHashMap<>(); // Those that are still extended.
  private final Set<String> busy = ConcurrentHashMap.newKeySet(); // The leases of all records that take up a place.
  private final Set<UUID> inHandler = ConcurrentHashMap.newKeySet(); // The ids of the records whose handlers run.
  private volatile boolean running;
  private Thread loop;
  private Lease suspect; // Its record may kill the process, so no other begins beside it.
  private HikariDataSource own; // A pool of one connection, so that leases are extended while the service's pool is empty.
  private final ReentrantLock turn = new ReentrantLock(true); // Hikari is not fair, so the loop could keep that connection.

  /** For tests: handles all waiting records in the caller's transaction, and throws what a handler throws. */
  public void handleWaiting() throws Exception {
    List<InboxRecord> records;
    while (!(records = db.query(RECEIVE, RECORD, consumer, 1, "0")).isEmpty()) handle(records.get(0), new AtomicBoolean());
  }

  @Override public boolean isAutoStartup() { return autoStartup; }
  @Override public boolean isRunning() { return running; }

  @Override public void start() {
    own = new HikariDataSource();
    DataSourceUnwrapper.unwrap(db.getDataSource(), HikariDataSource.class).copyStateTo(own);
    int poolSize = own.getMaximumPoolSize() < 1 ? 10 : own.getMaximumPoolSize(); // Some versions report their default as -1.
    int places = Math.min(concurrency, poolSize);
    if (places < concurrency) log.warn("only {} handlers run at a time, since the pool is no larger", places);
    own.setPoolName("outbox-" + consumer);
    own.setMaximumPoolSize(1);
    own.setAutoCommit(true);
    own.setConnectionTimeout(5000);
    running = true;
    loop = new Thread(() -> run(places), "outbox-" + consumer);
    loop.start();
  }

  /** Waits for the handlers that run. Spring calls this before it closes the pool and the EntityManagerFactory. */
  @Override public void stop() {
    running = false;
    try {
      loop.join();
    } catch (InterruptedException interrupted) {
      Thread.currentThread().interrupt();
    }
  }

  private void run(int places) {
    while (running || !busy.isEmpty()) {
      try {
        long wait = extendLeases();
        boolean runsAlone = suspect != null && busy.contains(suspect.record.lease)
            && System.nanoTime() - suspect.beganAt < leaseTime.toNanos();
        int free = running && !runsAlone ? places - busy.size() : 0;
        if (free == 0) LockSupport.parkNanos(wait); // A handler that ends wakes the loop.
        else begin(call(RECEIVE, RECORD, consumer, free, wait / 1000 + " us"));
      } catch (SQLException | RuntimeException error) {
        log.warn("trying again in a second: {}", error.toString());
        LockSupport.parkNanos(SECOND);
      }
    }
    own.close();
  }

  /** Returns the nanoseconds until it must be called again. */
  private long extendLeases() throws SQLException {
    long now = System.nanoTime();
    for (var entry : leases.entrySet()) {
      var lease = entry.getValue();
      if (now - lease.beganAt >= longestWork.toNanos()) {
        log.error("{} has run for over {}, so its lease will run out", lease.record, longestWork);
        leases.remove(entry.getKey());
      } else if (now >= lease.extendAt) {
        call("SELECT outbox.extend_lease(?, ?::interval)", (row, n) -> null, entry.getKey(), leaseTime.toString());
        leases.replace(entry.getKey(), new Lease(lease.record, lease.beganAt, now + leaseTime.toNanos() / 3));
      }
    }
    return Math.max(0, leases.values().stream().mapToLong(lease -> lease.extendAt - now).reduce(SECOND, Math::min));
  }

  private void begin(List<InboxRecord> records) throws SQLException {
    for (var record : records) {
      var lease = new Lease(record, System.nanoTime(), System.nanoTime() + SECOND);
      busy.add(record.lease);
      leases.put(record.lease, lease);
      new Thread(() -> work(record), "outbox-" + record.subscription).start();
      if (records.size() > 1 || record.attempt < 3) continue;
      if (!call(LEASE_RAN_OUT, (row, n) -> true, record.recordId).isEmpty()) suspect = lease;
    }
  }

  private void work(InboxRecord record) {
    try {
      if (!running) {
        commit("SELECT outbox.snooze(?, '0')", record.lease);
      } else if (!handlers.containsKey(record.subscription)) {
        log.warn("{} has no handler, so it is snoozed", record);
        leases.remove(record.lease); // An extension would move the end of the snooze.
        commit("SELECT outbox.snooze(?, '1 min')", record.lease);
        Thread.sleep(1000); // The record keeps its place, or the worker would spin over the whole backlog.
      } else if (!inHandler.add(record.recordId)) {
        // A handler that hangs would otherwise take one more place with each attempt.
        commit("SELECT outbox.fail(?, 'the handler of an earlier attempt still runs', true, 'StillRunning')", record.lease);
      } else {
        handleOrFail(record);
      }
    } catch (Exception error) {
      log.error("{} comes again when its lease has run out", record, error);
    } finally {
      leases.remove(record.lease);
      busy.remove(record.lease);
      LockSupport.unpark(loop);
    }
  }

  private void handleOrFail(InboxRecord record) throws SQLException {
    var hasBegun = new AtomicBoolean();
    try {
      handle(record, hasBegun);
      inHandler.remove(record.recordId);
    } catch (Throwable error) {
      inHandler.remove(record.recordId); // Before the record is given back, since it can come again at once.
      if (error instanceof UncategorizedSQLException sql && "OX003".equals(sql.getSQLException().getSQLState())) {
        log.info("{} was finished elsewhere, so this work is rolled back", record);
        return;
      }
      log.error("{} has failed in attempt {}", record, record.attempt, error);
      if (!hasBegun.get()) { // A lost connection or an empty pool is not the record's fault, so it keeps its attempt.
        leases.remove(record.lease);
        call("SELECT outbox.snooze(?, '1 s')", (row, n) -> null, record.lease);
        return;
      }
      commit("SELECT outbox.fail(?, ?, ?, ?)", record.lease, error.toString().replace('\0', ' '),
          !(error instanceof DoNotRetry), error.getClass().getSimpleName());
    }
  }

  private void handle(InboxRecord record, AtomicBoolean hasBegun) throws Exception {
    var transaction = transactions.getTransaction(TransactionDefinition.withDefaults());
    try {
      db.queryForList(PASS_ON_TRACE, record.headers);
      hasBegun.set(true);
      String result = handlers.get(record.subscription).handle(record);
      if (transaction.isRollbackOnly()) throw new UnexpectedRollbackException("the transaction is marked rollback-only");
      transaction.flush();
      leases.remove(record.lease); // complete locks the record, and extend_lease would wait for the commit.
      db.queryForList("SELECT outbox.complete(?, ?::jsonb)", record.lease, result);
    } catch (Throwable error) {
      transactions.rollback(transaction);
      throw error;
    }
    transactions.commit(transaction);
  }

  /** Without a transaction, a pool with auto-commit=false would roll the call back. */
  private void commit(String sql, Object... values) {
    new TransactionTemplate(transactions).executeWithoutResult(transaction -> db.queryForList(sql, values));
  }

  /** Sets the isolation level for this one call, because behind PgBouncer a session's setting would reach other clients. */
  private <T> List<T> call(String sql, RowMapper<T> rows, Object... values) throws SQLException {
    turn.lock();
    try (var connection = own.getConnection();
        var statement = connection.prepareStatement("SET transaction_isolation = 'read committed'; " + sql)) {
      connection.setNetworkTimeout(Runnable::run, 10_000); // A server that has vanished sends no error.
      new ArgumentPreparedStatementSetter(values).setValues(statement);
      statement.execute();
      statement.getMoreResults();
      return new RowMapperResultSetExtractor<>(rows).extractData(statement.getResultSet());
    } finally {
      turn.unlock();
    }
  }
}
