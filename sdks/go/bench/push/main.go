// Command push compares HTTP push with a Go worker that makes the same signed requests.
//
// Both drain a full queue on one node. The node, the endpoint and the worker are separate processes.
package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"dwell.example/dwell"
	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
)

var (
	binary      = flag.String("dwell", "dwell", "server binary")
	rounds      = flag.Int("rounds", 5, "number of rounds")
	messages    = flag.Int("messages", 20_000, "messages per round")
	bodyBytes   = flag.Int("body-bytes", 256, "size of each message")
	concurrency = flag.Int("concurrency", 64, "requests in flight")
	isEndpoint  = flag.Bool("endpoint", false, "run only the endpoint")

	secret = "whsec_" + strings.Repeat("A", 32)
	signer = must(webhooks.NewWebhook(secret))
)

type envelope struct {
	Namespace     string            `json:"namespace"`
	Queue         string            `json:"queue"`
	Sequence      uint64            `json:"sequence"`
	MessageID     string            `json:"message_id"`
	CorrelationID string            `json:"correlation_id"`
	RoutingKey    string            `json:"routing_key"`
	Group         string            `json:"group"`
	PublishedAtMs int64             `json:"published_at_ms"`
	ContentType   string            `json:"content_type"`
	Headers       map[string]string `json:"headers"`
	Body          []byte            `json:"body_base64"`
}

func main() {
	if flag.Parse(); *isEndpoint {
		fmt.Println("listening at", httptest.NewServer(http.HandlerFunc(verify)).URL)
		select {}
	}
	directory := must(os.MkdirTemp("", "dwell-push-"))
	defer os.RemoveAll(directory)
	address, stopNode := start("export DWELL_SERVER=", *binary, "dev", "--nodes=1", "--data-dir="+directory)
	defer stopNode()
	url, stopEndpoint := start("listening at ", must(os.Executable()), "-endpoint")
	defer stopEndpoint()
	client := must(dwell.Connect(dwell.Config{Servers: []string{address}, IgnoreEnvironment: true}))
	defer client.Close()

	rates := map[string][]float64{}
	order := []string{"worker", "push"}
	for range *rounds {
		for _, name := range order {
			rate := measure(client, url, name == "push")
			rates[name] = append(rates[name], rate)
			fmt.Printf("%-6s %6.0f messages/s\n", name, rate)
		}
		slices.Reverse(order)
	}
	push, worker := median(rates["push"]), median(rates["worker"])
	fmt.Printf("medians: push %.0f/s, worker %.0f/s, ratio %.2f (target: at least 0.8)\n", push, worker, push/worker)
}

// measure returns the rate at which a queue's messages are posted and acknowledged.
func measure(client *dwell.Client, url string, pushes bool) float64 {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	queue := client.Queue("bench-" + rand.Text())
	check(queue.Declare(ctx, dwell.Paused(true), dwell.AttemptsMax(1)))
	if pushes {
		check(queue.Update(ctx, dwell.Push(dwell.PushSettings{URL: url, Secret: secret, Concurrency: uint32(*concurrency)})))
	} else {
		go queue.Work(ctx, postTo(url), &dwell.WorkerOptions{Concurrency: *concurrency})
	}
	must(queue.PublishAll(ctx, slices.Repeat([]dwell.Outgoing{{Body: make([]byte, *bodyBytes)}}, *messages)))
	await(ctx, queue, func(info dwell.QueueInfo) bool { return info.Consumers > 0 })

	started := time.Now()
	check(queue.Update(ctx, dwell.Paused(false)))
	await(ctx, queue, func(info dwell.QueueInfo) bool { return info.Ready+info.Leased == 0 })
	rate := float64(*messages) / time.Since(started).Seconds()
	if failed := must(queue.Describe(ctx)).Failed; failed > 0 {
		panic(fmt.Sprintf("%d requests failed", failed))
	}
	return rate
}

func postTo(url string) dwell.Handler {
	client := http.Client{
		Timeout:   30 * time.Second,
		Transport: &http.Transport{MaxIdleConnsPerHost: *concurrency, DisableCompression: true},
	}
	return func(ctx context.Context, m *dwell.Message) error {
		body := must(json.Marshal(envelope{
			m.Handle.Namespace, m.Handle.Queue, m.Handle.Sequence, m.ID, m.CorrelationID, m.RoutingKey, m.Group,
			m.PublishedAt.UnixMilli(), m.ContentType, m.Headers, m.Body,
		}))
		id, now := fmt.Sprintf("msg_%024d", m.Handle.Sequence), time.Now()
		request := must(http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body)))
		request.Header = http.Header{
			"Content-Type":      {"application/json"},
			"Dwell-Attempt":     {"1"},
			"Webhook-Id":        {id},
			"Webhook-Timestamp": {strconv.FormatInt(now.Unix(), 10)},
			"Webhook-Signature": {must(signer.Sign(id, now, body))},
		}
		response, err := client.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("HTTP %d", response.StatusCode)
		}
		return nil
	}
}

func verify(w http.ResponseWriter, r *http.Request) {
	if signer.Verify(must(io.ReadAll(r.Body)), r.Header) != nil {
		w.WriteHeader(http.StatusUnauthorized)
	}
}

// start runs a program, and returns the word that follows marker in its output.
func start(marker, program string, args ...string) (word string, stop func()) {
	command := exec.Command(program, args...)
	command.Stderr = os.Stderr
	lines := bufio.NewScanner(must(command.StdoutPipe()))
	check(command.Start())
	for lines.Scan() {
		if _, rest, found := strings.Cut(lines.Text(), marker); found {
			return strings.Fields(rest)[0], func() {
				_ = command.Process.Signal(syscall.SIGTERM)
				_ = command.Wait()
			}
		}
	}
	panic(program + " exited before it was ready")
}

func await(ctx context.Context, queue *dwell.Queue, condition func(dwell.QueueInfo) bool) {
	for !condition(must(queue.Describe(ctx))) {
		time.Sleep(10 * time.Millisecond)
	}
}

func median(values []float64) float64 {
	slices.Sort(values)
	return values[len(values)/2]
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
