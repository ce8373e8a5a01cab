// Command retries retries a failed job with backoff, and rejects an invalid one. It runs until Ctrl-C.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"dwell.example/dwell"
)

func send(m *dwell.Message) error {
	if m.Attempt == 1 {
		fmt.Println("the mail server is down")
		return errors.New("connection refused")
	}
	fmt.Println("sent to", string(m.Body))
	return nil
}

func run(ctx context.Context, client *dwell.Client) error {
	invoices := client.Queue("invoices")
	err := invoices.Declare(ctx, dwell.AttemptsMax(3), dwell.ExponentialBackoff(time.Second, 5*time.Minute))
	if err != nil {
		return err
	}
	handle := func(_ context.Context, m *dwell.Message) error {
		if !bytes.ContainsRune(m.Body, '@') {
			return dwell.Reject(errors.New("invalid address"))
		}
		return send(m)
	}

	for _, address := range []string{"nobody", "ada@example.com"} {
		if _, err := invoices.Publish(ctx, []byte(address)); err != nil {
			return err
		}
	}
	return invoices.Work(ctx, handle, nil)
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
