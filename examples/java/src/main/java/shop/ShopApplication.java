package shop;

import org.springframework.amqp.core.Queue;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.resilience.annotation.EnableResilientMethods;

/** A shop whose orders expire unless they are paid in time. */
@SpringBootApplication
@EnableResilientMethods
public class ShopApplication {
  public static void main(String[] arguments) {
    SpringApplication.run(ShopApplication.class, arguments);
  }

  @Bean
  Queue timeoutQueue() {
    return new Queue(OrderTimeouts.QUEUE);
  }
}
