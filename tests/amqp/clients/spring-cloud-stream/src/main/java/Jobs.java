import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import org.springframework.amqp.AmqpRejectAndDontRequeueException;
import org.springframework.amqp.ImmediateAcknowledgeAmqpException;
import org.springframework.amqp.core.AmqpAdmin;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.cloud.stream.binding.InputBindingLifecycle;
import org.springframework.context.annotation.Bean;
import org.springframework.messaging.Message;

/** Fails one job with each of Spring Cloud Stream's broker-side retry recipes, which application.yml configures. */
@EnableAutoConfiguration
public class Jobs {
    static final long TIMEOUT_MS = 30_000;
    static final AtomicInteger delayedAttempts = new AtomicInteger();
    static final AtomicInteger requeuedAttempts = new AtomicInteger();
    static final CompletableFuture<String> delayedOutcome = new CompletableFuture<>();

    /** Retries through the dead-letter queue's TTL, and gives up when x-death counts three retries. */
    @Bean
    Consumer<Message<String>> delayed() {
        return message -> {
            delayedAttempts.incrementAndGet();
            if (message.getHeaders().get("x-death") instanceof List<?> deaths
                    && ((Map<?, ?>) deaths.getFirst()).get("count").equals(3L)) {
                delayedOutcome.complete("gave up");
                throw new ImmediateAcknowledgeAmqpException("giving up");
            }
            throw new AmqpRejectAndDontRequeueException("simulated failure");
        };
    }

    /** Requeues until the queue's delivery limit dead-letters the job. */
    @Bean
    Consumer<String> requeued() {
        return _ -> {
            requeuedAttempts.incrementAndGet();
            throw new IllegalStateException("simulated failure");
        };
    }

    public static void main(String[] arguments) {
        // Spring Boot does not decode the virtual host, and defaults to "/".
        String address = arguments[0].replace("/%2F", ""), name = arguments[1];
        try (var context = SpringApplication.run(Jobs.class, "--spring.rabbitmq.addresses=" + address, "--jobs.name=" + name)) {
            var template = context.getBean(RabbitTemplate.class);

            template.convertAndSend(name + ".delayed", "job", "job");
            String outcome = delayedOutcome.completeOnTimeout("timed out", TIMEOUT_MS, TimeUnit.MILLISECONDS).join();
            System.out.println("dlq-ttl: " + delayedAttempts + " attempts, " + outcome);

            template.convertAndSend(name + ".requeued", "job", "job");
            var letter = template.receive(name + ".requeued.workers.dlq", TIMEOUT_MS);
            Object reason = letter == null ? "no dead letter" : letter.getMessageProperties().getHeader("x-first-death-reason");
            System.out.println("requeue-rejected: " + requeuedAttempts + " attempts, " + reason);

            // A running consumer would redeclare its queue.
            context.getBean(InputBindingLifecycle.class).stop();
            var admin = context.getBean(AmqpAdmin.class);
            for (String destination : List.of(name + ".delayed", name + ".requeued")) {
                admin.deleteExchange(destination);
                admin.deleteQueue(destination + ".workers");
                admin.deleteQueue(destination + ".workers.dlq");
            }
        }
    }
}
