package shop;

import java.time.Duration;
import org.springframework.amqp.core.Queue;
import org.springframework.amqp.rabbit.config.ContainerCustomizer;
import org.springframework.amqp.rabbitmq.client.listener.RabbitAmqpListenerContainer;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.amqp.rabbitmq.autoconfigure.AmqpEnvironmentCustomizer;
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
  AmqpEnvironmentCustomizer brokers(@Value("${shop.brokers}") String[] uris) {
    return environment -> environment.connectionSettings()
        .uris(uris)
        .connectionTimeout(Duration.ofSeconds(5))
        .idleTimeout(Duration.ofSeconds(10));
  }

  @Bean
  ContainerCustomizer<RabbitAmqpListenerContainer> lowCredit() {
    return container -> container.setInitialCredits(1);
  }

  @Bean
  Queue timeoutQueue() {
    return new Queue(OrderTimeouts.QUEUE);
  }
}
