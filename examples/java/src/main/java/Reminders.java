import com.google.protobuf.ByteString;
import dwell.v1.InventoryGrpc;
import dwell.v1.InventoryOuterClass.MutationOutcome;
import dwell.v1.InventoryOuterClass.RecallRequest;
import dwell.v1.InventoryOuterClass.Target;
import dwell.v1.MessageOuterClass.Lease;
import dwell.v1.MessageOuterClass.Message;
import dwell.v1.MessageOuterClass.Timing;
import dwell.v1.MessagesGrpc;
import dwell.v1.MessagesOuterClass.AckRequest;
import dwell.v1.MessagesOuterClass.ProducerSequence;
import dwell.v1.MessagesOuterClass.PublishMessage;
import dwell.v1.MessagesOuterClass.PublishOutcome;
import dwell.v1.MessagesOuterClass.PublishRequest;
import dwell.v1.MessagesOuterClass.ReceiveRequest;
import dwell.v1.QueuesGrpc;
import dwell.v1.QueuesOuterClass.DeclareQueueRequest;
import io.grpc.Channel;
import io.grpc.Deadline;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;

/** Publishes two delayed messages, recalls one, and receives the other. */
public final class Reminders {
  private static final String QUEUE = "example-reminders";

  private final Channel channel;
  private final String producerId = UUID.randomUUID().toString();
  private long sequence;

  private Reminders(Channel channel) {
    this.channel = channel;
  }

  public static void main(String[] arguments) throws InterruptedException {
    var address = System.getenv().getOrDefault("DWELL_SERVER", "127.0.0.1:7600").split(",")[0];
    var channel = Grpc.newChannelBuilder(address, InsecureChannelCredentials.create()).build();
    try {
      var reminders = new Reminders(channel);
      reminders.declare();
      reminders.publish("ada", "call Ada", Duration.ofSeconds(4));
      reminders.publish("tea", "tea is ready", Duration.ofSeconds(5));
      System.out.println(reminders.recall("ada") ? "recalled ada" : "too late to recall ada");
      while (!reminders.receive()) {
        System.out.println("still waiting");
      }
    } finally {
      channel.shutdownNow();
    }
  }

  private void declare() throws InterruptedException {
    var request = DeclareQueueRequest.newBuilder().setQueue(QUEUE).build();
    retry(deadline -> QueuesGrpc.newBlockingStub(channel).withDeadline(deadline).declareQueue(request));
  }

  private void publish(String id, String body, Duration delay) throws InterruptedException {
    var message = PublishMessage.newBuilder()
        .setRoutingKey(QUEUE)
        .setMessage(Message.newBuilder().setMessageId(id).setBody(ByteString.copyFromUtf8(body)))
        .setTiming(Timing.newBuilder().setDelayMs(delay.toMillis()));
    var request = PublishRequest.newBuilder().addMessages(message).setProducer(nextSequence()).build();
    var outcome = retry(deadline -> messages(deadline).publish(request)).getResults(0).getOutcome();
    // The call also succeeds if a full queue rejects the message.
    if (outcome != PublishOutcome.PUBLISH_OUTCOME_STORED) {
      throw new IllegalStateException("message " + id + " was not stored: " + outcome);
    }
    System.out.println("published " + id);
  }

  /** Returns whether the message was removed before any consumer received it. */
  private boolean recall(String id) throws InterruptedException {
    var target = Target.newBuilder().setQueue(QUEUE).setMessageId(id);
    var request = RecallRequest.newBuilder().setTarget(target).setProducer(nextSequence()).build();
    var results = retry(deadline -> InventoryGrpc.newBlockingStub(channel).withDeadline(deadline).recall(request))
        .getMutatedList();
    return !results.isEmpty()
        && results.stream().allMatch(result -> result.getOutcome() == MutationOutcome.MUTATION_OUTCOME_DONE);
  }

  /** Waits up to 20 seconds for a message, and returns whether one was processed. */
  private boolean receive() throws InterruptedException {
    var request = ReceiveRequest.newBuilder().setQueue(QUEUE).setMessagesMax(1).setWaitMs(20_000).build();
    var deliveries = retry(deadline -> messages(deadline).receive(request)).getDeliveriesList();
    for (var delivery : deliveries) {
      System.out.println("received: " + delivery.getMessage().getBody().toStringUtf8());
      var lease = Lease.newBuilder().setSequence(delivery.getHandle().getSequence()).setToken(delivery.getToken());
      var ack = AckRequest.newBuilder().setQueue(QUEUE).addLeases(lease).build();
      if (retry(deadline -> messages(deadline).ack(ack)).getLostCount() > 0) {
        System.out.println("the lease had ended, so the message may be delivered again");
      }
    }
    return !deliveries.isEmpty();
  }

  private MessagesGrpc.MessagesBlockingStub messages(Deadline deadline) {
    return MessagesGrpc.newBlockingStub(channel).withDeadline(deadline);
  }

  /** Numbers a request, so that it takes effect once however often it is retried. */
  private ProducerSequence nextSequence() {
    return ProducerSequence.newBuilder().setProducerId(producerId).setSequence(++sequence).build();
  }

  /** Repeats a call while the cluster is unavailable. After a minute, it fails and its outcome is unknown. */
  private static <T> T retry(Function<Deadline, T> call) throws InterruptedException {
    var deadline = Deadline.after(1, TimeUnit.MINUTES);
    while (true) {
      try {
        return call.apply(deadline);
      } catch (StatusRuntimeException error) {
        if (error.getStatus().getCode() != Status.Code.UNAVAILABLE) {
          throw error;
        }
        Thread.sleep(100);
      }
    }
  }
}
