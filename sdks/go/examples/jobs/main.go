// Command jobs indexes a document once after several edits, and snoozes while the index is busy. It runs until Ctrl-C.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"dwell.example/dwell"
)

var checks atomic.Int64

func indexIsBusy() bool {
	busy := checks.Add(1) == 1
	if busy {
		fmt.Println("the index is busy")
	}
	return busy
}

func run(ctx context.Context, client *dwell.Client) error {
	reindex := client.Queue("reindex")
	if err := reindex.Declare(ctx); err != nil {
		return err
	}
	for _, draft := range []string{"draft 1", "draft 2"} {
		_, err := reindex.Publish(ctx, []byte(draft), dwell.ID("doc-7"),
			dwell.Delay(2*time.Second), dwell.OnConflict(dwell.Replace), dwell.MaxWait(time.Minute))
		if err != nil {
			return err
		}
	}
	fmt.Println("saved two drafts")

	return reindex.Work(ctx, func(_ context.Context, job *dwell.Message) error {
		if indexIsBusy() {
			return dwell.Snooze(2 * time.Second)
		}
		fmt.Println("indexed", string(job.Body))
		return nil
	}, &dwell.WorkerOptions{Concurrency: 4})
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
