package shop;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import com.rabbitmq.client.amqp.AmqpException;
import com.rabbitmq.client.amqp.AmqpException.AmqpMessageRejectedException;
import java.time.Instant;
import java.util.Map;
import java.util.concurrent.CompletionException;
import org.springframework.amqp.core.MessageBuilder;
import org.springframework.amqp.rabbitmq.client.RabbitAmqpTemplate;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.resilience.annotation.Retryable;
import org.springframework.stereotype.Component;

/** The payment deadlines, with one delayed message per order. Every method is safe to retry during a failover. */
@Component
@Retryable(includes = {AmqpException.class, CompletionException.class}, maxRetries = 30)
public class OrderTimeouts {
  static final String QUEUE = "unpaid-orders";

  private final RabbitAmqpTemplate rabbit;

  OrderTimeouts(RabbitAmqpTemplate rabbit) {
    this.rabbit = rabbit;
  }

  /** Starts the order's timeout unless it has one, and waits until the cluster has stored it. */
  public void schedule(String orderId, Instant deadline) {
    var message = MessageBuilder.withBody(orderId.getBytes(UTF_8))
        .setContentType("text/plain")
        .setMessageId(orderId)
        .setHeader("x-dwell-due-at", deadline.toEpochMilli())
        .setHeader("x-dwell-on-conflict", "keep")
        .build();
    rabbit.send(QUEUE, message).orTimeout(10, SECONDS).join();
  }

  /** Removes the order's timeout, and returns whether that happened before a listener received it. */
  public boolean cancel(String orderId) {
    return request("amq.dwell.recall", Map.of("x-dwell-message-id", orderId));
  }

  /** Moves the order's timeout, and returns whether it was still waiting. */
  public boolean reschedule(String orderId, Instant deadline) {
    Map<String, Object> headers = Map.of("x-dwell-message-id", orderId, "x-dwell-due-at", deadline.toEpochMilli());
    return request("amq.dwell.reschedule", headers);
  }

  private boolean request(String exchange, Map<String, Object> headers) {
    var request = MessageBuilder.withBody(new byte[0]).copyHeaders(headers).build();
    try {
      return rabbit.send(exchange, QUEUE, request).orTimeout(10, SECONDS).join();
    } catch (CompletionException failure) {
      // A request that ran is rejected with one word, such as "leased". Anything else is a failure to retry.
      if (NestedExceptionUtils.getRootCause(failure) instanceof AmqpMessageRejectedException rejection
          && rejection.getMessage().matches("[a-z_]+")) {
        return false;
      }
      throw failure;
    }
  }
}
