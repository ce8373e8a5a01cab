import com.rabbitmq.client.AMQP.BasicProperties;
import com.rabbitmq.client.Channel;
import com.rabbitmq.client.Connection;
import com.rabbitmq.client.ConnectionFactory;
import com.rabbitmq.client.MessageProperties;
import com.rabbitmq.client.ShutdownSignalException;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;

/** Publishes jobs in batches of 100 while consuming them, using the RabbitMQ Java client's automatic recovery. */
public class Jobs {
    private static int waitMs;

    public static void main(String[] arguments) throws Exception {
        int count = Integer.parseInt(arguments[1]);
        waitMs = Integer.parseInt(arguments[2]);
        ConnectionFactory factory = new ConnectionFactory();
        factory.setUri(arguments[0]);
        try (Connection connection = factory.newConnection()) {
            connection.addShutdownListener(cause -> {
                if (!cause.isInitiatedByApplication()) {
                    System.out.println("disconnected");
                }
            });
            CountDownLatch done = new CountDownLatch(count);
            consume(connection.createChannel(), done);
            Channel publisher = connection.createChannel();
            publisher.confirmSelect();
            for (int first = 0; first < count; first += 100) {
                publish(publisher, first, Math.min(first + 100, count));
            }
            done.await();
        }
    }

    private static void consume(Channel channel, CountDownLatch done) throws IOException {
        channel.queueDeclare("jobs", true, false, false, null);
        channel.queueDeclare("waiting", true, false, false, Map.of(
            "x-message-ttl", waitMs, "x-dead-letter-exchange", "", "x-dead-letter-routing-key", "jobs"));
        channel.basicQos(100);
        Set<String> seen = ConcurrentHashMap.newKeySet();
        channel.basicConsume("jobs", false, (_, delivery) -> {
            String body = new String(delivery.getBody(), StandardCharsets.UTF_8);
            System.out.println("received " + body);
            channel.basicAck(delivery.getEnvelope().getDeliveryTag(), false);
            if (seen.add(body.split(" ")[0])) {
                done.countDown();
            }
        }, _ -> { });
    }

    private static void publish(Channel channel, int first, int end) throws Exception {
        while (true) {
            try {
                for (int number = first; number < end; number++) {
                    publish(channel, number);
                }
                channel.waitForConfirmsOrDie();
                break;
            } catch (ShutdownSignalException | IOException _) {
                Thread.sleep(1000);
            }
        }
        for (int number = first; number < end; number++) {
            System.out.println("confirmed " + number);
        }
    }

    private static void publish(Channel channel, int number) throws IOException {
        String queue = "jobs";
        BasicProperties properties = MessageProperties.PERSISTENT_BASIC;
        long due = System.currentTimeMillis();
        if (number % 3 == 1) {
            properties = properties.builder().headers(Map.of("x-dwell-delay", waitMs)).build();
            due += waitMs;
        }
        if (number % 3 == 2) {
            queue = "waiting";
            due += waitMs;
        }
        channel.basicPublish("", queue, properties, (number + " " + due).getBytes(StandardCharsets.UTF_8));
    }
}
