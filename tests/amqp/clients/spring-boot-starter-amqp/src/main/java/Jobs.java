import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URI;
import java.util.HashSet;
import java.util.List;
import java.util.StringJoiner;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.locks.LockSupport;
import org.apache.qpid.protonj2.client.exceptions.ClientException;
import org.springframework.amqp.AmqpException;
import org.springframework.amqp.client.AmqpClient;
import org.springframework.amqp.client.annotation.AmqpListener;
import org.springframework.amqp.core.AmqpAcknowledgment;
import org.springframework.amqp.core.AmqpAcknowledgment.Status;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.core.MessageBuilder;
import org.springframework.boot.amqp.autoconfigure.ConnectionOptionsCustomizer;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.annotation.Bean;

/** Tests features or failover with Spring Boot's default AMQP 1.0 starter. */
@EnableAutoConfiguration
public class Jobs {
    private static final long DELAY_MS = 1000;
    private static final long HOUR_MS = 3_600_000;

    private record Delivery(String body, AmqpAcknowledgment acknowledgment) {
        void settle(Status status) {
            acknowledgment.acknowledge(status);
        }
    }

    private final BlockingQueue<Delivery> jobs = new LinkedBlockingQueue<>();
    private final CompletableFuture<String> automaticOutcome = new CompletableFuture<>();
    private final CompletableFuture<Long> failedMs = new CompletableFuture<>();
    private AmqpClient client;

    public static void main(String[] arguments) throws Exception {
        var url = URI.create(arguments[0]);
        String[] address = {"spring.amqp.host=" + url.getHost(), "spring.amqp.port=" + url.getPort()};
        var application = new SpringApplicationBuilder(Jobs.class).properties("spring.main.banner-mode=off", "logging.level.root=off");
        try (var context = application.properties(address).run()) {
            var program = context.getBean(Jobs.class);
            program.client = context.getBean(AmqpClient.class);
            if (arguments.length > 1) {
                program.testFailover(Integer.parseInt(arguments[1]), Integer.parseInt(arguments[2]));
            } else {
                program.testJobs();
                program.testRequests();
                program.testSingleReceives();
                program.testMissingQueue();
                program.testDefaultListener();
            }
        }
    }

    /** Enables reconnection. By default, the starter keeps using a connection that has failed. */
    @Bean
    static ConnectionOptionsCustomizer reconnect() {
        return options -> options.reconnectEnabled(true).interruptedHandler((_, _) -> System.out.println("disconnected"));
    }

    @AmqpListener(addresses = "jobs", autoAccept = "false")
    void onJob(Message message, AmqpAcknowledgment acknowledgment) {
        var body = new String(message.getBody(), UTF_8);
        if (body.equals("retried") && failedMs.complete(System.currentTimeMillis())) {
            // Throwing instead would end the listener's thread, because the container has no error handler.
            acknowledgment.acknowledge(Status.REQUEUE);
        } else {
            jobs.add(new Delivery(body, acknowledgment));
        }
    }

    /** Asks what has become of the message that it is handling. Only a message that was not yet accepted is `leased`. */
    @AmqpListener(addresses = "automatic")
    void onAutomatic(Message message) {
        var request = MessageBuilder.withBody(new byte[0]).setHeader("x-dwell-message-id", message.getMessageProperties().getMessageId());
        automaticOutcome.complete(ask("/exchanges/amq.dwell.recall/automatic", request.setReplyTo("replies").build()));
    }

    private void testJobs() throws InterruptedException {
        long dueMs = System.currentTimeMillis() + DELAY_MS;
        send("jobs", "delayed", DELAY_MS);
        jobs.take().settle(Status.ACCEPT);
        System.out.println("delayed: " + timing(dueMs));

        // Spring cannot put a time in an outcome, so the delay is the queue's backoff.
        send("jobs", "retried", 0);
        jobs.take().settle(Status.ACCEPT);
        System.out.println("retried: " + timing(failedMs.join() + DELAY_MS));

        send("jobs", "rejected", 0);
        jobs.take().settle(Status.REJECT);
        System.out.println(new String(client.from("dead").receive().join().getBody(), UTF_8) + ": dead-lettered");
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
        return ask("/exchanges/amq.dwell." + action + "/jobs", request.setReplyTo("replies").build());
    }

    /** Returns the reply to a request. This starter does not pass on a rejection's reason, so the outcome needs a reply. */
    private String ask(String address, Message request) {
        client.to(address).message(request).send().join();
        return new String(client.from("replies").receive().join().getBody(), UTF_8);
    }

    private void testSingleReceives() throws ClientException {
        for (int number = 0; number < 20; number++) {
            send("singles", "single " + number, 0);
        }
        var ids = new HashSet<Object>();
        long failedAttempts = 0;
        for (int number = 0; number < 20; number++) {
            var message = client.from("singles").receiveProtonMessage().join();
            ids.add(message.messageId());
            failedAttempts += message.deliveryCount();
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

    private void testDefaultListener() {
        send("automatic", "automatic", 0);
        var outcome = automaticOutcome.join();
        System.out.println("default listener: " + (outcome.equals("acknowledged") ? "accepted before the handler ran" : outcome));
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
        client.to(queue).message(message).send().join();
    }

    private static String timing(long dueMs) {
        return System.currentTimeMillis() < dueMs ? "early" : "not early";
    }
}
