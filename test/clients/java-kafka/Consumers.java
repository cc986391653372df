package shop;

import java.util.function.Consumer;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.messaging.Message;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

/** Runs until it is ended. Its arguments choose which of the two consumers starts. */
@SpringBootApplication
public class Consumers {
  @Autowired Billing billing;

  public static void main(String[] arguments) {
    SpringApplication.run(Consumers.class, arguments);
  }

  // snippet: consumers.md#spring
}

record Order(long id) {}

/** Notes each delivery, and whether it was the first of its message. */
@Service
class Billing {
  @Autowired JdbcTemplate database;

  @Transactional
  public void handle(String messageId, Order order) {
    database.update(
        "INSERT INTO deliveries (message_id, order_id, is_first) VALUES (?, ?, outbox.consume_once('billing', ?))",
        messageId, order.id(), messageId);
  }
}
