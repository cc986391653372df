package shop;

import com.fasterxml.jackson.databind.ObjectMapper;
import jakarta.persistence.*;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

@SpringBootApplication
public class Spring {
  public static void main(String[] arguments) {
    try (var context = SpringApplication.run(Spring.class)) {
      context.getBean(OrderService.class).place();
    }
  }
}

@Entity
@Table(name = "orders")
class Order {
  @Id private long id;
  private String status;

  Order() {}

  Order(long id, String status) {
    this.id = id;
    this.status = status;
  }

  public long getId() { return id; }

  public String getStatus() { return status; }
}

// snippet: clients.md#spring-and-hibernate
