import static java.nio.charset.StandardCharsets.UTF_8;

import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Adds each deposit (key: the account, value: the amount) to its balance, once. See docs/consumers.md. */
public class Consumer {
  static final String NAME = env("CONSUMER_NAME");
  static final String DEPOSIT = """
      INSERT INTO balances (account, balance) VALUES (?, ?)
      ON CONFLICT (account) DO UPDATE SET balance = balances.balance + excluded.balance""";

  static void handle(Connection db, ConsumerRecord<String, String> record) throws SQLException {
    try (var once = db.prepareStatement("SELECT outbox.consume_once(?, ?)");
        var deposit = db.prepareStatement(DEPOSIT)) {
      once.setString(1, NAME);
      once.setString(2, new String(record.headers().lastHeader("id").value(), UTF_8));
      var first = once.executeQuery();
      if (first.next() && first.getBoolean(1)) {
        deposit.setString(1, record.key());
        deposit.setLong(2, Long.parseLong(record.value()));
        deposit.executeUpdate();
      }
      db.commit();
    } catch (SQLException | RuntimeException error) {
      db.rollback();
      throw error;
    }
  }

  public static void main(String[] args) throws SQLException {
    Map<String, Object> config = Map.of(
        "bootstrap.servers", env("KAFKA_BROKERS"),
        "group.id", NAME,
        "group.instance.id", env("CONSUMER_INSTANCE"),
        "enable.auto.commit", false,
        "auto.offset.reset", "earliest");
    try (var db = DriverManager.getConnection("jdbc:" + env("DATABASE_URL"));
        var kafka = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
      db.setAutoCommit(false);
      kafka.subscribe(List.of(env("KAFKA_TOPIC")));
      while (true) {
        for (var record : kafka.poll(Duration.ofSeconds(1))) {
          handle(db, record);
        }
        // Only after the database has committed. If this commit is lost, the records come again and are left out.
        kafka.commitAsync();
      }
    }
  }

  static String env(String name) {
    return Objects.requireNonNull(System.getenv(name), name + " is not set");
  }
}
