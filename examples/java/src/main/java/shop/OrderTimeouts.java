package shop;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.time.Instant;
import java.util.Map;
import org.springframework.amqp.AmqpException;
import org.springframework.amqp.core.MessageBuilder;
import org.springframework.amqp.rabbit.connection.CorrelationData;
import org.springframework.amqp.rabbit.connection.CorrelationData.Confirm;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.resilience.annotation.Retryable;
import org.springframework.stereotype.Component;

/** The payment deadlines, with one delayed message per order. Every method is safe to retry during a failover. */
@Component
@Retryable(includes = AmqpException.class, maxRetries = 10)
public class OrderTimeouts {
  static final String QUEUE = "order-timeouts";

  private final RabbitTemplate rabbit;

  OrderTimeouts(RabbitTemplate rabbit) {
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
    var publish = new CorrelationData();
    rabbit.send("", QUEUE, message, publish);
    var confirm = publish.getFuture().completeOnTimeout(new Confirm(false, "timed out"), 10, SECONDS).join();
    if (!confirm.ack()) {
      throw new AmqpException("the timeout of " + orderId + " was not confirmed: " + confirm.reason());
    }
    if (publish.getReturned() != null) {
      throw new AmqpException("the queue " + QUEUE + " does not exist");
    }
  }

  /** Removes the order's timeout, and returns whether that happened before a listener received it. */
  public boolean cancel(String orderId) {
    var outcome = request("amq.dwell.recall", Map.of("x-dwell-message-id", orderId));
    return outcome.equals("done") || outcome.equals("recalled");
  }

  /** Moves the order's timeout, and returns whether it was still waiting. */
  public boolean reschedule(String orderId, Instant deadline) {
    Map<String, Object> headers = Map.of("x-dwell-message-id", orderId, "x-dwell-due-at", deadline.toEpochMilli());
    return request("amq.dwell.reschedule", headers).equals("done");
  }

  private String request(String exchange, Map<String, Object> headers) {
    var request = MessageBuilder.withBody(new byte[0]).copyHeaders(headers).build();
    var reply = rabbit.sendAndReceive(exchange, QUEUE, request);
    if (reply == null) {
      throw new AmqpException("no reply from " + exchange);
    }
    String error = reply.getMessageProperties().getHeader("x-dwell-error");
    if (error != null) {
      throw new AmqpException(error);
    }
    return new String(reply.getBody(), UTF_8);
  }
}
