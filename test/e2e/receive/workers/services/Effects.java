package effects;

import com.jayway.jsonpath.JsonPath;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import jakarta.persistence.Table;
import java.io.IOException;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.support.TransactionTemplate;
import outbox.Worker;

/**
 * The test service that ../__init__.py describes. A payload with the field give_up fails with that message and is not tried again.
 * One with the field rollback_only returns normally from a transaction that it has marked so.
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

  @Autowired EntityManager entities;
  @Autowired JdbcTemplate db;
  @Autowired TransactionTemplate transaction;

  @Bean Worker.Handler deposits() { return this::handle; }
  @Bean Worker.Handler refunds() { return this::handle; }
  @Bean Worker.Handler closures() { return this::handle; }

  String handle(Worker.InboxRecord record) throws IOException, InterruptedException {
    long beganAt = System.nanoTime();
    Map<String, Object> order = JsonPath.read(record.payload(), "$");
    var effect = new Effect();
    effect.subscription = record.subscription();
    effect.key = record.key();
    effect.n = (int) order.get("n");
    entities.persist(effect);
    effect.attempt = record.attempt(); // Only a flush writes this.
    db.queryForList("SELECT outbox.enqueue('receipts', ?::text, ?::text)", record.payload(), record.key());
    // The whole handler takes sleep_ms, since bench/worker.py derives the possible rate from that.
    TimeUnit.NANOSECONDS.sleep(beganAt + TimeUnit.MILLISECONDS.toNanos((int) order.get("sleep_ms")) - System.nanoTime());
    if (order.containsKey("rollback_only")) transaction.executeWithoutResult(inner -> inner.setRollbackOnly());
    if (order.get("give_up") instanceof String reason) throw new Worker.DoNotRetry(reason);
    // By default, Spring commits after a checked exception.
    if (record.attempt() <= (int) order.get("fail_until")) throw new IOException("attempt " + record.attempt() + " fails");
    return "{\"n\": " + effect.n + "}";
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Effects.class, arguments);
  }
}
