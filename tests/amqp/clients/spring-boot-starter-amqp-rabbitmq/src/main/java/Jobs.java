import static java.nio.charset.StandardCharsets.UTF_8;

import com.rabbitmq.client.amqp.Consumer;
import com.rabbitmq.client.amqp.Resource;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.StringJoiner;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.locks.LockSupport;
import org.springframework.amqp.AmqpException;
import org.springframework.amqp.core.AmqpAcknowledgment;
import org.springframework.amqp.core.AmqpAcknowledgment.Status;
import org.springframework.amqp.core.Declarables;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.core.MessageBuilder;
import org.springframework.amqp.core.QueueBuilder;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.amqp.rabbitmq.client.AmqpConnectionFactory;
import org.springframework.amqp.rabbitmq.client.RabbitAmqpTemplate;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.annotation.Bean;

/** Tests features or failover with Spring Boot's AMQP 1.0 starter for RabbitMQ. */
@EnableAutoConfiguration
public class Jobs {
    private static final long DELAY_MS = 1000;
    private static final long HOUR_MS = 3_600_000;

    private record Delivery(String body, AmqpAcknowledgment acknowledgment, Consumer.Context context) {
        void settle(Status status) {
            acknowledgment.acknowledge(status);
        }
    }

    private final BlockingQueue<Delivery> jobs = new LinkedBlockingQueue<>();
    private RabbitAmqpTemplate template;
    private AmqpConnectionFactory connections;

    public static void main(String[] arguments) throws Exception {
        var address = "spring.amqp.rabbitmq.address=" + arguments[0];
        var application = new SpringApplicationBuilder(Jobs.class).properties("spring.main.banner-mode=off", "logging.level.root=off");
        try (var context = application.properties(address).run()) {
            var program = context.getBean(Jobs.class);
            program.connections = context.getBean(AmqpConnectionFactory.class);
            program.template = context.getBean(RabbitAmqpTemplate.class);
            program.template.setListeners(change -> {
                if (change.currentState() == Resource.State.RECOVERING) {
                    System.out.println("disconnected");
                }
            });
            if (arguments.length > 1) {
                program.testFailover(Integer.parseInt(arguments[1]), Integer.parseInt(arguments[2]));
            } else {
                program.testJobs();
                program.testRequests();
                program.testSingleReceives();
                program.testMissingQueue();
            }
        }
    }

    @Bean
    static Declarables queues() {
        return new Declarables(
            QueueBuilder.durable("dead").build(),
            QueueBuilder.durable("jobs").deadLetterExchange("").deadLetterRoutingKey("dead").build(),
            QueueBuilder.durable("singles").quorum().deliveryLimit(1).deadLetterExchange("").deadLetterRoutingKey("dead").build());
    }

    @RabbitListener(queues = "jobs", ackMode = "MANUAL")
    void onJob(Message message, AmqpAcknowledgment acknowledgment, Consumer.Context context) {
        jobs.add(new Delivery(new String(message.getBody(), UTF_8), acknowledgment, context));
    }

    private void testJobs() throws InterruptedException {
        long dueMs = System.currentTimeMillis() + DELAY_MS;
        send("jobs", "delayed", DELAY_MS);
        jobs.take().settle(Status.ACCEPT);
        System.out.println("delayed: " + timing(dueMs));

        send("jobs", "retried", 0);
        var failed = jobs.take();
        dueMs = System.currentTimeMillis() + DELAY_MS;
        failed.context().delayedRetry(Duration.ofMillis(DELAY_MS), true);
        jobs.take().settle(Status.ACCEPT);
        System.out.println("retried: " + timing(dueMs));

        send("jobs", "rejected", 0);
        jobs.take().settle(Status.REJECT);
        System.out.println(new String(template.receive("dead").join().getBody(), UTF_8) + ": dead-lettered");
    }

    private void testRequests() throws InterruptedException {
        send("jobs", "busy", 0);
        var busy = jobs.take();
        for (var by : List.of("ID", "header")) {
            send("jobs", "waiting", HOUR_MS);
            for (var action : List.of("reschedule", "recall")) {
                var outcomes = new StringJoiner(" ");
                for (var order : List.of("waiting", "missing", "busy")) {
                    outcomes.add(request(action, by.equals("ID") ? "x-dwell-message-id" : "x-dwell-match-order", order));
                }
                System.out.println(action + " by " + by + ": " + outcomes);
            }
        }
        busy.settle(Status.ACCEPT);
    }

    private String request(String action, String selector, String value) {
        var request = MessageBuilder.withBody(new byte[0]).setHeader(selector, value);
        if (action.equals("reschedule")) {
            request.setHeader("x-dwell-delay", HOUR_MS);
        }
        return new String(template.sendAndReceive("amq.dwell." + action, "jobs", request.build()).join().getBody(), UTF_8);
    }

    /** Takes one of two messages with `receive`, whose consumer may be sent the other one too before it closes. */
    private void testSingleReceives() {
        var ids = new HashSet<Object>();
        long failedAttempts = 0;
        for (int round = 0; round < 10; round++) {
            send("singles", "first " + round, 0);
            send("singles", "second " + round, 0);
            ids.add(template.receive("singles").join().getMessageProperties().getMessageId());
            // Spring's messages lack the delivery count, so the underlying client takes the other one.
            var other = new CompletableFuture<com.rabbitmq.client.amqp.Message>();
            var consumer = connections.getConnection().consumerBuilder().queue("singles").messageHandler((context, message) -> {
                context.accept();
                other.complete(message);
            });
            try (var _ = consumer.build()) {
                ids.add(other.join().messageId());
                failedAttempts += other.join().deliveryCount();
            }
        }
        System.out.println("single receives: " + ids.size() + " messages, " + failedAttempts + " failed attempts");
    }

    private void testMissingQueue() {
        try {
            send("missing", "lost", 0);
            System.out.println("missing queue: accepted");
        } catch (CompletionException _) {
            System.out.println("missing queue: refused");
        }
    }

    private void testFailover(int count, long waitMs) throws InterruptedException {
        var publishing = Thread.startVirtualThread(() -> {
            for (int number = 0; number < count; number++) {
                sendUntilAccepted(number, number % 2 * waitMs);
                System.out.println("confirmed " + number);
            }
        });
        var seen = new HashSet<String>();
        while (seen.size() < count) {
            var delivery = jobs.take();
            System.out.println("received " + delivery.body());
            try {
                delivery.settle(Status.ACCEPT);
                seen.add(delivery.body().split(" ")[0]);
            } catch (AmqpException _) {
                // The connection is lost, so the message is delivered again.
            }
        }
        publishing.join();
    }

    private void sendUntilAccepted(int number, long delayMs) {
        while (true) {
            try {
                send("jobs", number + " " + (System.currentTimeMillis() + delayMs), delayMs);
                return;
            } catch (RuntimeException _) {
                // Calls fail until the client has reconnected.
                LockSupport.parkNanos(1_000_000_000);
            }
        }
    }

    private void send(String queue, String body, long delayMs) {
        var message = MessageBuilder.withBody(body.getBytes(UTF_8)).setMessageId(body).setHeader("order", body).build();
        if (delayMs > 0) {
            message.getMessageProperties().setDelayLong(delayMs);
        }
        template.send(queue, message).join();
    }

    private static String timing(long dueMs) {
        return System.currentTimeMillis() < dueMs ? "early" : "not early";
    }
}
