package effects;

import com.jayway.jsonpath.JsonPath;
import com.zaxxer.hikari.HikariDataSource;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import jakarta.persistence.Table;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.net.HttpURLConnection;
import java.net.Socket;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Import;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import outbox.Worker;

/**
 * The test service that ../__init__.py describes.
 * A payload with the field rollback_only returns normally from a transaction that it has marked so.
 * The statements in the field before_commit run in a synchronization of the transaction.
 */
@SpringBootApplication
@Import(Worker.class)
public class Effects {
  @Entity(name = "Effect")
  @Table(name = "effects")
  static class Effect {
    @Id @GeneratedValue(strategy = GenerationType.IDENTITY) Long id;
    String subscription;
    String key;
    int n;
    int attempt;
  }

  @Autowired(required = false) EntityManager entities; // The variant spring-jdbc has none.
  @Autowired JdbcTemplate db;
  @Autowired TransactionTemplate transaction;

  static void addHandlers(GenericApplicationContext context) {
    var inBatches = List.of(System.getenv().getOrDefault("BATCHES", "").split(" "));
    for (String name : List.of("deposits", "refunds", "closures")) {
      if (inBatches.contains(name)) context.registerBean(name, Worker.BatchHandler.class, () -> context.getBean(Effects.class)::handleEach);
      else context.registerBean(name, Worker.Handler.class, () -> context.getBean(Effects.class)::handle);
    }
  }

  void persist(Worker.InboxRecord record, int n) {
    var effect = new Effect();
    effect.subscription = record.subscription();
    effect.key = record.key();
    effect.n = n;
    entities.persist(effect);
    effect.attempt = record.attempt(); // Only a flush writes this.
  }

  void write(Worker.InboxRecord record, int n) {
    String insert = "INSERT INTO effects (subscription, key, n, attempt) VALUES (?, ?, ?, ?)";
    if (entities == null) db.update(insert, record.subscription(), record.key(), n, record.attempt());
    else persist(record, n);
    db.queryForList("SELECT outbox.enqueue('receipts', ?::text, ?::text)", record.payload(), record.key());
  }

  TransactionTemplate inner(boolean isSerializable) {
    var manager = transaction.getTransactionManager();
    var inner = new TransactionTemplate(entities == null ? manager : (JpaTransactionManager) manager);
    if (isSerializable) inner.setIsolationLevel(TransactionDefinition.ISOLATION_SERIALIZABLE);
    return inner;
  }

  static void callService(String url) throws IOException {
    var call = (HttpURLConnection) URI.create(url).toURL().openConnection();
    if (call.getResponseCode() == 429) throw new Worker.RetryAfter(Duration.ofSeconds(call.getHeaderFieldInt("Retry-After", 0)));
  }

  void execute(Object statements, boolean isCareless) {
    for (Object statement : statements instanceof List<?> list ? list : List.of()) {
      try {
        db.execute(statement.toString());
      } catch (DataAccessException error) {
        if (!isCareless) throw error;
      }
    }
  }

  void executeBeforeCommit(Object statements) {
    TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
      @Override public void beforeCommit(boolean isReadOnly) { execute(statements, false); }
    });
  }

  String handle(Worker.InboxRecord record) throws IOException, InterruptedException, SQLException {
    Map<String, Object> order = JsonPath.read(new String(record.payloadBytes(), StandardCharsets.UTF_8), "$");
    int n = (int) order.get("n");
    execute(order.get("before"), false);
    // JPA has no savepoints, so an inner rollback is the field rollback_only.
    if (order.containsKey("inner")) inner(order.containsKey("level")).executeWithoutResult(inner -> write(record, n));
    else write(record, n);
    execute(order.get("after"), order.containsKey("careless"));
    if (order.containsKey("before_commit")) executeBeforeCommit(order.get("before_commit"));
    if (order.containsKey("commit")) DataSourceUtils.getConnection(db.getDataSource()).commit();
    if (order.get("call") instanceof String url) callService(url);
    TimeUnit.MILLISECONDS.sleep((int) order.get("sleep_ms"));
    if (order.containsKey("rollback_only")) transaction.executeWithoutResult(inner -> inner.setRollbackOnly());
    if (order.get("give_up") instanceof String reason) throw new Worker.DoNotRetry(reason, (String) order.get("code"));
    if (order.get("code") instanceof String code) throw new Worker.Failure("as ordered", code);
    // By default, Spring commits after a checked exception.
    if (record.attempt() <= (int) order.get("fail_until")) throw new IOException("attempt " + record.attempt() + " fails");
    if (order.get("timestamp") instanceof Long time && time != record.timestamp().toInstant().toEpochMilli()) throw new AssertionError();
    return "{\"n\": " + n + "}";
  }

  List<String> handleEach(List<Worker.InboxRecord> records) throws IOException, InterruptedException, SQLException {
    var results = new ArrayList<String>();
    for (var record : records) results.add(handle(record));
    return results;
  }

  static void asApplication(Worker worker, int port) throws IOException {
    try (var control = new Socket("127.0.0.1", port)) {
      var answers = new PrintStream(control.getOutputStream(), true);
      new BufferedReader(new InputStreamReader(control.getInputStream())).lines().forEach(command -> {
        if (command.equals("stop")) worker.stop();
        answers.println(worker.isHealthy());
      });
    }
  }

  public static void main(String[] arguments) throws IOException, InterruptedException {
    var application = new SpringApplication(Effects.class);
    application.addInitializers(context -> addHandlers((GenericApplicationContext) context));
    var context = application.run(arguments);
    if (System.getenv("CONTROL_PORT") != null) asApplication(context.getBean(Worker.class), Integer.parseInt(System.getenv("CONTROL_PORT")));
    while (System.getenv("PASSWORD_FILE") != null) { // As a listener for a rotated secret does.
      context.getBean(HikariDataSource.class).getHikariConfigMXBean().setPassword(Files.readString(Path.of(System.getenv("PASSWORD_FILE"))));
      Thread.sleep(100);
    }
  }
}
