package billing;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import outbox.Worker;

/** Keeps the balances. A record's key is the account, and its payload the amount. Each bean has the name of its subscription. */
@SpringBootApplication
@Import(Worker.class)
public class Billing {
  @Bean
  Worker.Handler deposits(Balances balances) {
    return record -> balances.add(record.key(), Long.parseLong(record.payload()));
  }

  @Bean
  Worker.Handler refunds(Balances balances) {
    return record -> balances.add(record.key(), -Long.parseLong(record.payload()));
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Billing.class, arguments);
  }
}
