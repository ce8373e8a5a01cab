// Publishes jobs in batches of 100 while consuming them, using amqp091-go's automatic recovery.
package main

import (
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

var waitMs int64

func publish(channel *amqp.Channel, number int) (*amqp.DeferredConfirmation, error) {
	queue, headers, due := "jobs", amqp.Table{}, time.Now().UnixMilli()
	if number%3 == 1 {
		headers["x-dwell-delay"] = waitMs
		due += waitMs
	}
	if number%3 == 2 {
		queue = "waiting"
		due += waitMs
	}
	message := amqp.Publishing{Headers: headers, DeliveryMode: amqp.Persistent, Body: fmt.Appendf(nil, "%d %d", number, due)}
	return channel.PublishWithDeferredConfirm("", queue, false, false, message)
}

func publishAll(channel *amqp.Channel, count int) {
	states := make(chan *amqp.StateChanged, 10)
	channel.NotifyStateChange(states)
	for first := 0; first < count; first += 100 {
		var numbers []int
		for number := first; number < first+100 && number < count; number++ {
			numbers = append(numbers, number)
		}
		for len(numbers) > 0 {
			numbers = publishThese(channel, numbers)
			if len(numbers) > 0 {
				// Wait for recovery to finish, because a message published before then may never be confirmed.
				for state := range states {
					if state.To == amqp.StateOpen {
						break
					}
				}
			}
		}
	}
}

// publishThese publishes the given jobs and returns those that were not confirmed.
func publishThese(channel *amqp.Channel, numbers []int) []int {
	var failed []int
	confirms := map[int]*amqp.DeferredConfirmation{}
	for _, number := range numbers {
		if confirm, err := publish(channel, number); err == nil {
			confirms[number] = confirm
		} else {
			failed = append(failed, number)
		}
	}
	for number, confirm := range confirms {
		if confirm.Wait() {
			fmt.Println("confirmed", number)
		} else {
			failed = append(failed, number)
		}
	}
	return failed
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	count := must(strconv.Atoi(os.Args[2]))
	waitMs = must(strconv.ParseInt(os.Args[3], 10, 64))
	connection := must(amqp.DialConfig(os.Args[1], amqp.Config{Recovery: &amqp.Recovery{
		ReconnectionConfig: &amqp.ReconnectionConfig{MaxRetryCount: 60, RetryInterval: time.Second},
	}}))
	states := make(chan *amqp.StateChanged, 1)
	connection.NotifyStateChange(states)
	go func() {
		for state := range states {
			if state.To == amqp.StateReconnecting {
				fmt.Println("disconnected")
			}
		}
	}()

	consumer := must(connection.Channel())
	must(consumer.QueueDeclare("jobs", true, false, false, false, nil))
	must(consumer.QueueDeclare("waiting", true, false, false, false, amqp.Table{
		"x-message-ttl": waitMs, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "jobs",
	}))
	must(0, consumer.Qos(100, 0, false))
	deliveries := must(consumer.Consume("jobs", "", false, false, false, false, nil))

	publisher := must(connection.Channel())
	must(0, publisher.Confirm(false))
	published := make(chan struct{})
	go func() {
		publishAll(publisher, count)
		close(published)
	}()

	done := map[string]bool{}
	for len(done) < count {
		delivery := <-deliveries
		fmt.Printf("received %s\n", delivery.Body)
		if err := delivery.Ack(false); err != nil {
			log.Print(err)
		}
		done[strings.Fields(string(delivery.Body))[0]] = true
	}
	<-published
	must(0, connection.Close())
}
