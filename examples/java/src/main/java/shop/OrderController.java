package shop;

import static org.springframework.http.HttpStatus.CONFLICT;

import java.time.Instant;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PutMapping;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.server.ResponseStatusException;

/** The life cycle of orders. A caller can repeat any request that fails. */
@RestController
@RequestMapping("/orders/{id}")
class OrderController {
  enum Status { UNPAID, PAID, EXPIRED }

  /** A stand-in for the application's database. */
  private final Map<String, Status> orders = new ConcurrentHashMap<>();
  private final OrderTimeouts timeouts;

  OrderController(OrderTimeouts timeouts) {
    this.timeouts = timeouts;
  }

  @GetMapping
  ResponseEntity<Status> status(@PathVariable String id) {
    return ResponseEntity.ofNullable(orders.get(id));
  }

  @PutMapping
  void place(@PathVariable String id, @RequestParam long seconds) {
    if (orders.computeIfAbsent(id, _ -> Status.UNPAID) == Status.UNPAID) {
      timeouts.schedule(id, Instant.now().plusSeconds(seconds));
    }
  }

  @PutMapping("/deadline")
  void moveDeadline(@PathVariable String id, @RequestParam long seconds) {
    if (!timeouts.reschedule(id, Instant.now().plusSeconds(seconds))) {
      throw notAwaitingPayment(id);
    }
  }

  @PutMapping("/payment")
  void pay(@PathVariable String id) {
    // The payment is recorded first, so that a failure cannot leave an unpaid order without a timeout.
    orders.replace(id, Status.UNPAID, Status.PAID);
    if (orders.get(id) != Status.PAID) {
      throw notAwaitingPayment(id);
    }
    timeouts.cancel(id);
  }

  @RabbitListener(queues = OrderTimeouts.QUEUE)
  void expire(String id) {
    orders.replace(id, Status.UNPAID, Status.EXPIRED);
  }

  private static ResponseStatusException notAwaitingPayment(String id) {
    return new ResponseStatusException(CONFLICT, "order " + id + " is not awaiting payment");
  }
}
