// Command nightly schedules a nightly job at 02:30 Vienna time, and triggers it once. It runs until Ctrl-C.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"dwell.example/dwell"
)

func run(ctx context.Context, client *dwell.Client) error {
	batches := client.Queue("batches")
	if err := batches.Declare(ctx); err != nil {
		return err
	}
	nightly := client.Schedule("nightly")
	err := nightly.Declare(ctx, dwell.ScheduleDefinition{
		Cron: "30 2 * * *", TimeZone: "Europe/Vienna", Queue: "batches", Body: []byte("backup"), Version: 1,
	})
	if err != nil {
		return err
	}
	if _, err := nightly.Trigger(ctx); err != nil {
		return err
	}
	return batches.Work(ctx, func(_ context.Context, job *dwell.Message) error {
		fmt.Println("running", string(job.Body))
		return nil
	}, nil)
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
