// Command bench compares the throughput of the Go client with that of amqp091-go on a RabbitMQ quorum queue.
//
// Each round publishes 1 KiB messages with 256 unconfirmed, while a consumer with a prefetch of 256 acknowledges them.
// The brokers alternate, and the first round of each is a warm-up.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"log"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"dwell.example/dwell"
)

const inFlight = 256

var body = make([]byte, 1024)

func main() {
	dwellAddress := flag.String("dwell", "127.0.0.1:7600", "address of a Dwell node")
	rabbitURL := flag.String("rabbitmq", "amqp://guest:guest@127.0.0.1:5672", "URL of a RabbitMQ node")
	messages := flag.Int("messages", 20_000, "messages per round")
	rounds := flag.Int("rounds", 5, "measured rounds per broker")
	flag.Parse()
	if *messages < 1 || *rounds < 1 {
		log.Fatal("-messages and -rounds must be at least 1")
	}
	_, _ = rand.Read(body) // Random bytes keep compression from favoring a broker.
	var ours, theirs []float64
	for round := range *rounds + 1 {
		a := float64(*messages) / runDwell(*dwellAddress, *messages).Seconds()
		b := float64(*messages) / runRabbitMQ(*rabbitURL, *messages).Seconds()
		if round > 0 {
			ours, theirs = append(ours, a), append(theirs, b)
			fmt.Printf("round %d: Dwell %.0f/s, RabbitMQ %.0f/s\n", round, a, b)
		}
	}
	fmt.Printf("median: Dwell %.0f/s, RabbitMQ %.0f/s, ratio %.2f\n", median(ours), median(theirs), median(ours)/median(theirs))
}

func runDwell(address string, messages int) time.Duration {
	ctx := context.Background()
	client := must(dwell.Connect(dwell.Config{Servers: []string{address}}))
	defer client.Close()
	queue := client.Queue("bench-" + rand.Text())
	check(queue.Declare(ctx))

	started := time.Now()
	var published, handled atomic.Int64
	var publishers sync.WaitGroup
	for range inFlight {
		publishers.Go(func() {
			for published.Add(1) <= int64(messages) {
				must(queue.Publish(ctx, body))
			}
		})
	}
	working, stop := context.WithCancel(ctx)
	defer stop()
	// Work returns once the server has confirmed every acknowledgement.
	check(queue.Work(working, func(context.Context, *dwell.Message) error {
		if handled.Add(1) == int64(messages) {
			stop()
		}
		return nil
	}, &dwell.WorkerOptions{Prefetch: inFlight}))
	publishers.Wait()
	elapsed := time.Since(started)
	must(queue.Delete(ctx, dwell.IfEmpty))
	return elapsed
}

func runRabbitMQ(url string, messages int) time.Duration {
	// Separate connections keep the flow control of publishes from delaying acknowledgements.
	out, in := must(amqp.Dial(url)), must(amqp.Dial(url))
	defer out.Close()
	defer in.Close()
	publisher, consumer, queue := must(out.Channel()), must(in.Channel()), "bench-"+rand.Text()
	must(publisher.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-queue-type": "quorum"}))
	check(publisher.Confirm(false))
	check(consumer.Qos(inFlight, 0, false))
	confirms := publisher.NotifyPublish(make(chan amqp.Confirmation, inFlight))
	deliveries := must(consumer.Consume(queue, "", false, false, false, false, nil))

	started := time.Now()
	var publishing sync.WaitGroup
	publishing.Go(func() {
		for i := range messages + inFlight {
			if i >= inFlight && !(<-confirms).Ack {
				check(errors.New("RabbitMQ did not confirm a message"))
			}
			if i < messages {
				check(publisher.Publish("", queue, false, false, amqp.Publishing{Body: body, DeliveryMode: amqp.Persistent}))
			}
		}
	})
	for range messages {
		check((<-deliveries).Ack(false))
	}
	publishing.Wait()
	elapsed := time.Since(started)
	must(consumer.QueueDelete(queue, false, false, false))
	return elapsed
}

func median(values []float64) float64 {
	slices.Sort(values)
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
