import static java.nio.charset.StandardCharsets.UTF_8;

import com.rabbitmq.client.amqp.AmqpException;
import com.rabbitmq.client.amqp.Connection;
import com.rabbitmq.client.amqp.Consumer;
import com.rabbitmq.client.amqp.Management;
import com.rabbitmq.client.amqp.Message;
import com.rabbitmq.client.amqp.Publisher;
import com.rabbitmq.client.amqp.Resource;
import com.rabbitmq.client.amqp.impl.AmqpEnvironmentBuilder;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.StringJoiner;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.locks.LockSupport;

/** Tests features or failover with RabbitMQ's AMQP 1.0 client and its automatic recovery. */
public class Jobs {
    private static final long DELAY_MS = 1000;
    private static final long HOUR_MS = 3_600_000;

    private record Delivery(Consumer.Context context, String body) { }

    private static Connection connection;
    private static Publisher publisher;

    public static void main(String[] arguments) throws Exception {
        try (var environment = new AmqpEnvironmentBuilder().build()) {
            connection = environment.connectionBuilder().uri(arguments[0]).listeners(change -> {
                if (change.currentState() == Resource.State.RECOVERING) {
                    System.out.println("disconnected");
                }
            }).build();
            connection.management().queue("dead").declare();
            connection.management().queue("jobs").deadLetterExchange("").deadLetterRoutingKey("dead").quorum().queue().declare();
            publisher = connection.publisherBuilder().build();
            var jobs = consume("jobs");
            if (arguments.length > 1) {
                testFailover(jobs, Integer.parseInt(arguments[1]), Integer.parseInt(arguments[2]));
            } else {
                testJobs(jobs);
                testRequests(jobs);
                testManagement(connection.management());
            }
        }
    }

    private static void testJobs(BlockingQueue<Delivery> jobs) throws Exception {
        long dueMs = System.currentTimeMillis() + DELAY_MS;
        publish(job("delayed", DELAY_MS));
        jobs.take().context().accept();
        System.out.println("delayed: " + timing(dueMs));

        publish(job("retried", 0));
        var failed = jobs.take();
        dueMs = System.currentTimeMillis() + DELAY_MS;
        failed.context().delayedRetry(Duration.ofMillis(DELAY_MS), true);
        jobs.take().context().accept();
        System.out.println("retried: " + timing(dueMs));

        publish(job("rejected", 0));
        jobs.take().context().discard();
        System.out.println(consume("dead").take().body() + ": dead-lettered");
    }

    private static void testRequests(BlockingQueue<Delivery> jobs) throws Exception {
        publish(job("busy", 0));
        var busy = jobs.take();
        for (var by : List.of("ID", "header")) {
            publish(job("waiting", HOUR_MS));
            for (var action : List.of("reschedule", "recall")) {
                var outcomes = new StringJoiner(" ");
                for (var order : List.of("waiting", "missing", "busy")) {
                    outcomes.add(request(action, by.equals("ID") ? "x-dwell-message-id" : "x-dwell-match-order", order));
                }
                System.out.println(action + " by " + by + ": " + outcomes);
            }
        }
        busy.context().accept();
    }

    private static String request(String action, String selector, String value) throws Exception {
        try (var requester = connection.requesterBuilder().build()) {
            // The client drops an exchange in the builder's `requestAddress`, so the message has the address.
            var request = requester.message().toAddress().exchange("amq.dwell." + action).key("jobs").message();
            request.property(selector, value);
            if (action.equals("reschedule")) {
                request.property("x-dwell-delay", HOUR_MS);
            }
            return new String(requester.publish(request).get().body(), UTF_8);
        }
    }

    private static void testManagement(Management management) {
        management.exchange("events").declare();
        management.queue("audit").declare();
        management.binding().sourceExchange("events").destinationQueue("audit").key("a key").bind();
        System.out.println("bound: " + route());
        var info = management.queueInfo("audit");
        System.out.println("info: " + info.messageCount() + " ready, " + info.consumerCount() + " consumers");
        System.out.println("purged: " + management.queuePurge("audit").messageCount());
        management.unbind().sourceExchange("events").destinationQueue("audit").key("a key").unbind();
        System.out.println("unbound: " + route());

        management.binding().sourceExchange("events").destinationQueue("audit").key("a key").argument("region", "north").bind();
        System.out.println("bound with arguments: " + route());
        management.unbind().sourceExchange("events").destinationQueue("audit").key("a key").argument("region", "north").unbind();
        System.out.println("unbound with arguments: " + route());

        management.exchangeDelete("events");
        management.queueDelete("audit");
        try {
            management.queueInfo("audit");
        } catch (AmqpException.AmqpEntityDoesNotExistException _) {
            System.out.println("deleted: not found");
        }
    }

    private static void testFailover(BlockingQueue<Delivery> jobs, int count, long waitMs) throws Exception {
        var publishing = Thread.startVirtualThread(() -> {
            for (int number = 0; number < count; number++) {
                publishUntilAccepted(number, number % 2 * waitMs);
                System.out.println("confirmed " + number);
            }
        });
        var seen = new HashSet<String>();
        while (seen.size() < count) {
            var delivery = jobs.take();
            System.out.println("received " + delivery.body());
            delivery.context().accept();
            seen.add(delivery.body().split(" ")[0]);
        }
        publishing.join();
    }

    private static void publishUntilAccepted(int number, long delayMs) {
        while (true) {
            try {
                if (publish(job(number + " " + (System.currentTimeMillis() + delayMs), delayMs)) == Publisher.Status.ACCEPTED) {
                    return;
                }
            } catch (AmqpException _) {
                // Calls fail until the client has reconnected.
                LockSupport.parkNanos(1_000_000_000);
            }
        }
    }

    private static BlockingQueue<Delivery> consume(String queue) {
        var deliveries = new LinkedBlockingQueue<Delivery>();
        connection.consumerBuilder()
            .queue(queue)
            .messageHandler((context, message) -> deliveries.add(new Delivery(context, new String(message.body(), UTF_8))))
            .build();
        return deliveries;
    }

    private static Message job(String body, long delayMs) {
        var message = publisher.message(body.getBytes(UTF_8)).messageId(body).property("order", body);
        if (delayMs > 0) {
            message.annotation("x-opt-delivery-delay", delayMs);
        }
        return message.toAddress().queue("jobs").message();
    }

    private static String route() {
        return publish(publisher.message().toAddress().exchange("events").key("a key").message()).name().toLowerCase();
    }

    private static Publisher.Status publish(Message message) {
        var status = new CompletableFuture<Publisher.Status>();
        publisher.publish(message, context -> status.complete(context.status()));
        return status.join();
    }

    private static String timing(long dueMs) {
        return System.currentTimeMillis() < dueMs ? "early" : "not early";
    }
}
