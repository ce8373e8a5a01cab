package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;
import static org.springframework.http.HttpStatus.CONFLICT;

import com.rabbitmq.client.amqp.metrics.MetricsCollector;
import java.io.IOException;
import java.lang.reflect.Proxy;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.amqp.rabbitmq.client.RabbitAmqpTemplate;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.amqp.rabbitmq.autoconfigure.AmqpEnvironmentCustomizer;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.test.context.TestConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.DynamicPropertyRegistrar;
import org.springframework.test.web.servlet.assertj.MockMvcTester;
import org.springframework.test.web.servlet.assertj.MvcTestResult;
import org.springframework.web.context.WebApplicationContext;

@SpringBootTest(properties = {"logging.level.root=warn", "spring.main.banner-mode=off"})
@DirtiesContext // Stops the cluster before JUnit deletes its directory.
class ShopTest {
  private static final AtomicInteger OPENED_CONSUMERS = new AtomicInteger();

  @TempDir static Path directory;

  @TestConfiguration
  static class ClusterConfiguration {
    @Bean
    DevCluster cluster() throws IOException {
      return new DevCluster(directory);
    }

    @Bean
    DynamicPropertyRegistrar addresses(DevCluster cluster) {
      return properties -> properties.add("shop.brokers", cluster::uris);
    }

    /** Connects to the nodes in order instead of at random, so that killing the leader breaks the connection. */
    @Bean
    AmqpEnvironmentCustomizer leaderFirst() {
      var attempts = new AtomicInteger();
      return environment -> environment.connectionSettings()
          .addressSelector(addresses -> addresses.get(attempts.getAndIncrement() % addresses.size()));
    }

    @Bean
    AmqpEnvironmentCustomizer countConsumers() {
      var collector = (MetricsCollector) Proxy.newProxyInstance(
          getClass().getClassLoader(), new Class<?>[] {MetricsCollector.class},
          (_, method, _) -> method.getName().equals("openConsumer") ? OPENED_CONSUMERS.incrementAndGet() : null);
      return environment -> environment.metricsCollector(collector);
    }
  }

  private final MockMvcTester http;

  ShopTest(WebApplicationContext context) {
    http = MockMvcTester.from(context);
  }

  @Test
  void anExpiredOrderCannotBePaidOrExtended() {
    assertThat(put("/orders/late?seconds=1")).hasStatusOk();
    awaitStatus("late", "EXPIRED");
    assertThat(put("/orders/late/deadline?seconds=3600")).hasStatus(CONFLICT);
    assertThat(put("/orders/late/payment")).hasStatus(CONFLICT);
  }

  @Test
  void repeatedCallsTakeEffectOnce(@Autowired OrderTimeouts timeouts) {
    assertThat(timeouts.cancel("twice")).isFalse();
    assertThat(put("/orders/twice?seconds=3600")).hasStatusOk();
    assertThat(put("/orders/twice?seconds=0")).hasStatusOk();
    // A second timeout would be delivered before this one.
    assertThat(put("/orders/marker?seconds=0")).hasStatusOk();
    awaitStatus("marker", "EXPIRED");
    awaitStatus("twice", "UNPAID");
    assertThat(timeouts.cancel("twice")).isTrue();
    assertThat(timeouts.cancel("twice")).isTrue();
  }

  @Test
  void requestsOpenNoReplyConsumerThatATimeoutCouldLeak(@Autowired OrderTimeouts timeouts) {
    timeouts.schedule("lean", Instant.now().plusSeconds(3600));
    OPENED_CONSUMERS.set(0);
    assertThat(timeouts.reschedule("lean", Instant.now().plusSeconds(7200))).isTrue();
    assertThat(timeouts.cancel("lean")).isTrue();
    assertThat(OPENED_CONSUMERS).hasValue(0);
  }

  @Test
  void aFailedRequestIsNotMistakenForAMissingTimeout(@Autowired OrderTimeouts timeouts, @Autowired RabbitAmqpTemplate rabbit) {
    timeouts.schedule("distant", Instant.now().plusSeconds(3600));
    var withoutRetries = new OrderTimeouts(rabbit);
    assertThatThrownBy(() -> withoutRetries.reschedule("distant", Instant.parse("9000-01-01T00:00:00Z")))
        .rootCause().hasMessageStartingWith("error: ");
  }

  @Test
  void timeoutsSurviveTheLossOfTheLeader(@Autowired DevCluster cluster) {
    assertThat(put("/orders/paid?seconds=3600")).hasStatusOk();
    assertThat(put("/orders/moved?seconds=3600")).hasStatusOk();
    assertThat(put("/orders/moved/deadline?seconds=7200")).hasStatusOk();

    cluster.killLeader();

    assertThat(put("/orders/new?seconds=1")).hasStatusOk();
    assertThat(put("/orders/paid/payment")).hasStatusOk();
    assertThat(put("/orders/paid/deadline?seconds=0")).hasStatus(CONFLICT);
    assertThat(put("/orders/moved/deadline?seconds=1")).hasStatusOk();
    awaitStatus("new", "EXPIRED");
    awaitStatus("moved", "EXPIRED");
    awaitStatus("paid", "PAID");
  }

  private MvcTestResult put(String uri) {
    return http.put().uri(uri).exchange();
  }

  private void awaitStatus(String id, String status) {
    await().atMost(Duration.ofMinutes(1))
        .untilAsserted(() -> assertThat(http.get().uri("/orders/{id}", id)).hasBodyTextEqualTo('"' + status + '"'));
  }
}
