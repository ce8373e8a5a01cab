import static org.apache.qpid.jms.message.JmsMessageSupport.JMS_AMQP_ACK_TYPE;
import static org.apache.qpid.jms.message.JmsMessageSupport.MODIFIED_FAILED;
import static org.apache.qpid.jms.message.JmsMessageSupport.REJECTED;

import jakarta.jms.JMSConsumer;
import jakarta.jms.JMSContext;
import jakarta.jms.JMSException;
import jakarta.jms.JMSRuntimeException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;
import java.net.URI;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import org.apache.qpid.jms.JmsConnection;
import org.apache.qpid.jms.JmsConnectionFactory;
import org.apache.qpid.jms.JmsConnectionListener;
import org.apache.qpid.jms.message.JmsInboundMessageDispatch;

/** Tests features or failover with Qpid JMS. */
public class Jobs {
    private static final long DELAY_MS = 1000;
    private static final long HOUR_MS = 3_600_000;

    private static String url;
    private static JMSContext context;

    public static void main(String[] arguments) throws Exception {
        url = "amqp://" + URI.create(arguments[0]).getHost() + ":" + URI.create(arguments[0]).getPort();
        if (arguments.length > 1) {
            testFailover(Integer.parseInt(arguments[1]), Integer.parseInt(arguments[2]));
            return;
        }
        try (var opened = new JmsConnectionFactory(url).createContext(JMSContext.CLIENT_ACKNOWLEDGE)) {
            context = opened;
            try (var jobs = consumer("jobs")) {
                testJobs(jobs);
                testRequests(jobs);
            }
            testReceiveNoWait();
            testRefusals();
            testExpiry();
            testDocumentedExample();
            send("texts", "grüße", 0);
        }
    }

    private static void testJobs(JMSConsumer jobs) throws JMSException {
        long dueMs = System.currentTimeMillis() + DELAY_MS;
        send("jobs", "delayed", DELAY_MS);
        jobs.receive().acknowledge();
        System.out.println("delayed: " + timing(dueMs));

        // JMS cannot put a time in an outcome, so the delay is the queue's backoff.
        send("jobs", "retried", 0);
        var failed = jobs.receive();
        dueMs = System.currentTimeMillis() + DELAY_MS;
        settle(failed, MODIFIED_FAILED);
        jobs.receive().acknowledge();
        System.out.println("retried: " + timing(dueMs));

        send("jobs", "rejected", 0);
        settle(jobs.receive(), REJECTED);
        System.out.println(take("dead") + ": dead-lettered");
    }

    private static void testRequests(JMSConsumer jobs) throws JMSException {
        send("jobs", "busy", 0);
        var busy = jobs.receive();
        for (var by : List.of("ID", "header")) {
            var ids = Map.of("waiting", send("jobs", "waiting", HOUR_MS), "missing", "ID:missing", "busy", busy.getJMSMessageID());
            for (var action : List.of("reschedule", "recall")) {
                var outcomes = new StringJoiner(" ");
                for (var order : List.of("waiting", "missing", "busy")) {
                    outcomes.add(by.equals("ID")
                        ? request(action, "jobs", "x_dwell_message_id", ids.get(order))
                        : request(action, "jobs", "x_dwell_match_order", order));
                }
                System.out.println(action + " by " + by + ": " + outcomes);
            }
        }
        busy.acknowledge();
    }

    private static String request(String action, String queue, String selector, String value) throws JMSException {
        var replies = context.createTemporaryQueue();
        var producer = context.createProducer().setJMSReplyTo(replies).setProperty(selector, value);
        if (action.equals("reschedule")) {
            producer.setProperty("x_dwell_delay", HOUR_MS);
        }
        try (var consumer = context.createConsumer(replies)) {
            producer.send(context.createQueue("/exchanges/amq.dwell." + action + "/" + queue), context.createMessage());
            return consumer.receive().getBody(String.class);
        }
    }

    private static void testReceiveNoWait() {
        // Without prefetch, each call has to ask the broker.
        try (var pulling = new JmsConnectionFactory(url + "?jms.prefetchPolicy.all=0").createContext()) {
            var consumer = pulling.createConsumer(pulling.createQueue("texts"));
            var before = consumer.receiveNoWait();
            pulling.createProducer().send(pulling.createQueue("texts"), "ready");
            System.out.println("receiveNoWait: " + before + ", then " + consumer.receiveBodyNoWait(String.class));
        }
    }

    private static void testRefusals() throws Exception {
        var jobs = context.createQueue("jobs");
        try (var connection = new JmsConnectionFactory(url).createConnection()) {
            expectRefusal("transaction", () -> connection.createSession(Session.SESSION_TRANSACTED));
        }
        expectRefusal("selector", () -> context.createConsumer(jobs, "colour = 'red'"));
        expectRefusal("topic", () -> context.createConsumer(context.createTopic("news")));
        expectRefusal("browser", () -> context.createBrowser(jobs).getEnumeration().hasMoreElements());
    }

    private static void expectRefusal(String feature, Callable<?> use) throws Exception {
        try {
            use.call();
            System.out.println(feature + ": allowed");
        } catch (JMSException | JMSRuntimeException error) {
            var reason = error.getMessage();
            boolean isClear = reason.toLowerCase().contains(feature) && reason.contains("amqp:not-implemented");
            System.out.println(feature + ": " + (isClear ? "refused" : reason));
        }
    }

    private static void testExpiry() throws JMSException {
        var producer = context.createProducer().setDeliveryDelay(5000).setTimeToLive(2000);
        try (var checking = new JmsConnectionFactory(url).createContext();
             var trusting = new JmsConnectionFactory(url + "?jms.localMessageExpiry=false").createContext()) {
            checking.createConsumer(checking.createQueue("expiring")).setMessageListener(_ -> System.out.println("not expired"));
            producer.send(context.createQueue("expiring"), "delay and TTL");
            producer.send(context.createQueue("unexpiring"), "delay and TTL without local expiry");
            var delivered = trusting.createConsumer(trusting.createQueue("unexpiring")).receiveBody(String.class);
            System.out.println(trusting.createConsumer(trusting.createQueue("dead")).receiveBody(String.class) + ": dead-lettered");
            System.out.println(delivered + ": delivered");
        }
    }

    /** Runs the example in docs/reference/amqp1.md, and then asks what became of its reminder. */
    private static void testDocumentedExample() throws JMSException {
        var factory = new JmsConnectionFactory(url);
        try (var context = factory.createContext()) {
            var reminder = context.createTextMessage("any questions about offer 7?");
            context.createProducer().setDeliveryDelay(3_600_000).send(context.createQueue("reminders"), reminder);

            var recall = context.createMessage();
            recall.setStringProperty("x_dwell_message_id", reminder.getJMSMessageID());
            context.createProducer().send(context.createQueue("/exchanges/amq.dwell.recall/reminders"), recall);

            System.out.println("documented example: " + request("recall", "reminders", "x_dwell_message_id", reminder.getJMSMessageID()));
        }
    }

    private static void testFailover(int count, long waitMs) throws Exception {
        // The failover transport reconnects, and repeats a send that has no outcome.
        try (var connection = (JmsConnection) new JmsConnectionFactory("failover:(" + url + ")").createConnection()) {
            connection.addConnectionListener(new DisconnectionReporter());
            var session = connection.createSession();
            var jobs = session.createQueue("jobs");
            var done = new CountDownLatch(count);
            var seen = new HashSet<String>();
            connection.createSession(Session.AUTO_ACKNOWLEDGE).createConsumer(jobs).setMessageListener(message -> {
                var body = text(message);
                System.out.println("received " + body);
                if (seen.add(body.split(" ")[0])) {
                    done.countDown();
                }
            });
            connection.start();
            var producer = session.createProducer(jobs);
            for (int number = 0; number < count; number++) {
                long delayMs = number % 2 * waitMs;
                producer.setDeliveryDelay(delayMs);
                producer.send(session.createTextMessage(number + " " + (System.currentTimeMillis() + delayMs)));
                System.out.println("confirmed " + number);
            }
            done.await();
            // Waits for the listener to return, so that its last message is acknowledged.
            connection.stop();
        }
    }

    /** Sends a text, and returns the ID that JMS gave it. */
    private static String send(String queue, String text, long delayMs) throws JMSException {
        var message = context.createTextMessage(text);
        context.createProducer().setDeliveryDelay(delayMs).setProperty("order", text).send(context.createQueue(queue), message);
        return message.getJMSMessageID();
    }

    private static JMSConsumer consumer(String queue) {
        return context.createConsumer(context.createQueue(queue));
    }

    private static String take(String queue) throws JMSException {
        try (var consumer = consumer(queue)) {
            var message = consumer.receive();
            message.acknowledge();
            return text(message);
        }
    }

    private static void settle(Message message, int outcome) throws JMSException {
        message.setIntProperty(JMS_AMQP_ACK_TYPE, outcome);
        message.acknowledge();
    }

    private static String text(Message message) {
        try {
            return message.getBody(String.class);
        } catch (JMSException error) {
            throw new IllegalStateException(error);
        }
    }

    private static String timing(long dueMs) {
        return System.currentTimeMillis() < dueMs ? "early" : "not early";
    }

    private static class DisconnectionReporter implements JmsConnectionListener {
        @Override
        public void onConnectionInterrupted(URI remote) {
            System.out.println("disconnected");
        }

        @Override public void onConnectionEstablished(URI remote) { }
        @Override public void onConnectionFailure(Throwable error) { }
        @Override public void onConnectionRestored(URI remote) { }
        @Override public void onInboundMessage(JmsInboundMessageDispatch envelope) { }
        @Override public void onSessionClosed(Session session, Throwable cause) { }
        @Override public void onConsumerClosed(MessageConsumer consumer, Throwable cause) { }
        @Override public void onProducerClosed(MessageProducer producer, Throwable cause) { }
    }
}
