// Command ordertimeout cancels orders that are not paid in time. It runs until Ctrl-C.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"dwell.example/dwell"
)

var timeouts *dwell.Queue

func place(ctx context.Context, order string) error {
	_, err := timeouts.Publish(ctx, []byte(order), dwell.ID(order), dwell.Delay(time.Hour))
	return err
}

func shouldShip(ctx context.Context, order string) (bool, error) {
	result, err := timeouts.Recall(ctx, dwell.ID(order))
	return result.Outcome == dwell.OutcomeDone, err
}

func cancelUnpaid(ctx context.Context) error {
	return timeouts.Work(ctx, func(_ context.Context, timeout *dwell.Message) error {
		fmt.Println("cancelled", timeout.ID)
		return nil
	}, nil)
}

func run(ctx context.Context, client *dwell.Client) error {
	timeouts = client.Queue("timeouts")
	if err := timeouts.Declare(ctx); err != nil {
		return err
	}
	for _, order := range []string{"order-7", "order-8"} {
		if err := place(ctx, order); err != nil {
			return err
		}
	}
	// Saves waiting for an hour.
	if _, err := timeouts.Reschedule(ctx, dwell.ID("order-8"), dwell.Delay(time.Second)); err != nil {
		return err
	}
	ship, err := shouldShip(ctx, "order-7")
	if err != nil {
		return err
	}
	if ship {
		fmt.Println("shipped order-7")
	}
	return cancelUnpaid(ctx)
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	client, err := dwell.Connect(dwell.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	if err := run(ctx, client); err != nil {
		log.Fatal(err)
	}
}
