// Tests features or failover with RabbitMQ's AMQP 1.0 client.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/Azure/go-amqp"
	rabbit "github.com/rabbitmq/rabbitmq-amqp-go-client/pkg/rabbitmqamqp"
)

const delay = time.Second

var (
	ctx  = context.Background()
	jobs = &rabbit.QueueAddress{Queue: "jobs"}
)

func main() {
	recovery := &rabbit.RecoveryConfiguration{ActiveRecovery: true, BackOffReconnectInterval: 2 * time.Second, MaxReconnectAttempts: 10}
	connection := must(rabbit.Dial(ctx, os.Args[1], &rabbit.AmqpConnOptions{RecoveryConfiguration: recovery}))
	management := connection.Management()
	deadLetters := map[string]any{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
	must(management.DeclareQueue(ctx, &rabbit.QuorumQueueSpecification{Name: "dead"}))
	must(management.DeclareQueue(ctx, &rabbit.QuorumQueueSpecification{Name: "jobs", Arguments: deadLetters}))
	publisher := must(connection.NewPublisher(ctx, nil, nil))
	consumer := must(connection.NewConsumer(ctx, "jobs", nil))
	if len(os.Args) > 2 {
		wait := time.Duration(must(strconv.Atoi(os.Args[3]))) * time.Millisecond
		testFailover(connection, publisher, consumer, must(strconv.Atoi(os.Args[2])), wait)
	} else {
		testJobs(connection, publisher, consumer)
		testRequests(publisher, consumer)
		testManagement(management, publisher)
	}
	check(connection.Close(ctx))
}

func testJobs(connection *rabbit.AmqpConnection, publisher *rabbit.Publisher, consumer *rabbit.Consumer) {
	due := time.Now().Add(delay)
	must(publisher.Publish(ctx, job("delayed", delay)))
	check(must(consumer.Receive(ctx)).Accept(ctx))
	fmt.Println("delayed:", timing(due))

	must(publisher.Publish(ctx, job("retried", 0)))
	failed := must(consumer.Receive(ctx))
	due = time.Now().Add(delay)
	check(failed.RequeueWithAnnotations(ctx, amqp.Annotations{"x-opt-delivery-time": due}))
	check(must(consumer.Receive(ctx)).Accept(ctx))
	fmt.Println("retried:", timing(due))

	must(publisher.Publish(ctx, job("rejected", 0)))
	check(must(consumer.Receive(ctx)).Discard(ctx, nil))
	dead := must(connection.NewConsumer(ctx, "dead", nil))
	fmt.Printf("%s: dead-lettered\n", must(dead.Receive(ctx)).Message().GetData())
}

func testRequests(publisher *rabbit.Publisher, consumer *rabbit.Consumer) {
	must(publisher.Publish(ctx, job("busy", 0)))
	busy := must(consumer.Receive(ctx))
	for _, by := range []struct{ name, selector string }{{"ID", "x-dwell-message-id"}, {"header", "x-dwell-match-order"}} {
		must(publisher.Publish(ctx, job("waiting", time.Hour)))
		for _, action := range []string{"reschedule", "recall"} {
			var outcomes []string
			for _, order := range []string{"waiting", "missing", "busy"} {
				request := must(rabbit.NewMessageWithAddress(nil, &rabbit.ExchangeAddress{Exchange: "amq.dwell." + action, Key: "jobs"}))
				request.Annotations = amqp.Annotations{by.selector: order}
				if action == "reschedule" {
					request.Annotations["x-dwell-delay"] = time.Hour.Milliseconds()
				}
				outcomes = append(outcomes, strings.Replace(outcome(publisher, request), "accepted", "done", 1))
			}
			fmt.Printf("%s by %s: %s\n", action, by.name, strings.Join(outcomes, " "))
		}
	}
	check(busy.Accept(ctx))
}

func testManagement(management *rabbit.AmqpManagement, publisher *rabbit.Publisher) {
	route := func() string {
		return outcome(publisher, must(rabbit.NewMessageWithAddress(nil, &rabbit.ExchangeAddress{Exchange: "events", Key: "a key"})))
	}
	must(management.DeclareExchange(ctx, &rabbit.DirectExchangeSpecification{Name: "events"}))
	must(management.DeclareQueue(ctx, &rabbit.ClassicQueueSpecification{Name: "audit"}))
	binding := &rabbit.ExchangeToQueueBindingSpecification{SourceExchange: "events", DestinationQueue: "audit", BindingKey: "a key"}
	path := must(management.Bind(ctx, binding))
	fmt.Println("bound:", route())
	info := must(management.QueueInfo(ctx, "audit"))
	fmt.Printf("info: %d ready, %d consumers\n", info.MessageCount(), info.ConsumerCount())
	fmt.Println("purged:", must(management.PurgeQueue(ctx, "audit")))
	check(management.Unbind(ctx, path))
	fmt.Println("unbound:", route())

	binding.Arguments = map[string]any{"region": "north"}
	path = must(management.Bind(ctx, binding))
	fmt.Println("bound with arguments:", route())
	check(management.Unbind(ctx, path))
	fmt.Println("unbound with arguments:", route())

	check(management.DeleteExchange(ctx, "events"))
	check(management.DeleteQueue(ctx, "audit"))
	if _, err := management.QueueInfo(ctx, "audit"); errors.Is(err, rabbit.ErrDoesNotExist) {
		fmt.Println("deleted: not found")
	}
}

func testFailover(
	connection *rabbit.AmqpConnection, publisher *rabbit.Publisher, consumer *rabbit.Consumer, count int, wait time.Duration,
) {
	changes := make(chan *rabbit.StateChanged, 1)
	connection.NotifyStatusChange(changes)
	go func() {
		for change := range changes {
			if _, is := change.To.(*rabbit.StateReconnecting); is {
				fmt.Println("disconnected")
			}
		}
	}()
	published := make(chan struct{})
	go func() {
		defer close(published)
		for number := 0; number < count; {
			delay := time.Duration(number%2) * wait
			result, err := publisher.Publish(ctx, job(fmt.Sprint(number, time.Now().Add(delay).UnixMilli()), delay))
			if err != nil {
				// Calls fail until the client has reconnected.
				time.Sleep(time.Second)
			} else if _, is := result.Outcome.(*rabbit.StateAccepted); is {
				fmt.Println("confirmed", number)
				number++
			}
		}
	}()
	for seen := map[string]bool{}; len(seen) < count; {
		delivery, err := consumer.Receive(ctx)
		if err != nil {
			time.Sleep(time.Second)
			continue
		}
		body := string(delivery.Message().GetData())
		fmt.Println("received", body)
		if delivery.Accept(ctx) == nil {
			seen[strings.Fields(body)[0]] = true
		}
	}
	<-published
}

func job(body string, delay time.Duration) *amqp.Message {
	message := must(rabbit.NewMessageWithAddress([]byte(body), jobs))
	message.Properties.MessageID = body
	message.ApplicationProperties = map[string]any{"order": body}
	if delay > 0 {
		message.Annotations = amqp.Annotations{"x-opt-delivery-delay": delay.Milliseconds()}
	}
	return message
}

// outcome publishes a message, and returns "accepted", "released", or the first word of the reason for a rejection.
func outcome(publisher *rabbit.Publisher, message *amqp.Message) string {
	switch state := must(publisher.Publish(ctx, message)).Outcome.(type) {
	case *rabbit.StateAccepted:
		return "accepted"
	case *rabbit.StateReleased:
		return "released"
	case *rabbit.StateRejected:
		word, _, _ := strings.Cut(state.Error.Description, ":")
		return word
	default:
		return fmt.Sprint(state)
	}
}

func timing(due time.Time) string {
	if time.Now().UnixMilli() < due.UnixMilli() {
		return "early"
	}
	return "not early"
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
