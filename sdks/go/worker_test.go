package dwell_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"go.opentelemetry.io/otel/trace"

	"dwell.example/dwell"
)

func TestTraceContextSurvivesDelay(t *testing.T) {
	ctx, server, jobs := setup(t)
	span := trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{2}, TraceFlags: 1})
	headers := map[string]string{"to": "ada"}
	must(jobs.Publish(trace.ContextWithSpanContext(ctx, span), nil, dwell.Delay(24*time.Hour), dwell.Headers(headers)))
	equal(t, len(headers), 1)
	server.Advance(24*time.Hour - time.Millisecond)
	equal(t, must(jobs.Receive(ctx, 0)), nil)
	server.Advance(time.Millisecond)

	working, stop := context.WithCancel(ctx)
	var got trace.SpanContext
	check(t, jobs.Work(working, func(ctx context.Context, m *dwell.Message) error {
		got, headers = trace.SpanContextFromContext(ctx), m.Headers
		stop()
		return nil
	}, nil))
	equal(t, got.Equal(span.WithRemote(true)), true)
	equal(t, headers["to"], "ada")
	equal(t, must(jobs.Describe(ctx)).Details.Totals.Acknowledged, 1)
}

func TestRevokeCancelsHandler(t *testing.T) {
	ctx, _, jobs := setup(t)
	must(jobs.Publish(ctx, nil))
	working, stop := context.WithCancel(ctx)
	var cause error
	var recall dwell.Mutation
	check(t, jobs.Work(working, func(handling context.Context, m *dwell.Message) error {
		defer stop()
		recall = must(jobs.Recall(ctx, m.Handle, dwell.Revoke()))
		<-handling.Done()
		cause = context.Cause(handling)
		return cause
	}, nil))
	equal(t, recall.Outcome, dwell.OutcomeRevoked)
	wantError(t, cause, dwell.ErrLeaseLost, "recalled")
}

func TestShutdownTimeoutRequeuesWithoutAttempt(t *testing.T) {
	ctx, _, jobs := setup(t, dwell.AttemptsMax(1))
	must(jobs.Publish(ctx, nil))
	working, stop := context.WithCancel(ctx)
	check(t, jobs.Work(working, func(ctx context.Context, _ *dwell.Message) error {
		stop()
		<-ctx.Done()
		return ctx.Err()
	}, &dwell.WorkerOptions{ShutdownTimeout: time.Millisecond}))
	equal(t, must(jobs.Receive(ctx, 0)).Attempt, 1)
}

func TestPanicIsRetriedWithQueueBackoff(t *testing.T) {
	ctx, server, jobs := setup(t, dwell.FixedBackoff(time.Hour))
	must(jobs.Publish(ctx, nil, dwell.ID("a")))
	working, stop := context.WithCancel(ctx)
	check(t, jobs.Work(working, func(context.Context, *dwell.Message) error {
		stop()
		panic("bad \xff byte")
	}, nil))
	events := must(jobs.History(ctx, dwell.ID("a"))).Events
	last := events[len(events)-1]
	equal(t, last.Error, "panic: bad \uFFFD byte")
	equal(t, strings.Contains(last.StackTrace, t.Name()), true)
	equal(t, last.Worker, fmt.Sprintf("%s:%d", must(os.Hostname()), os.Getpid()))
	equal(t, last.DueAt, server.Now().Add(time.Hour))
}

func TestHandlersRunConcurrently(t *testing.T) {
	for name, setting := range map[string]dwell.QueueSetting{"prefetch": dwell.AttemptsMax(1), "on demand": dwell.ConcurrencyMax(8)} {
		t.Run(name, func(t *testing.T) {
			ctx, _, jobs := setup(t, setting)
			must(jobs.PublishAll(ctx, make([]dwell.Outgoing, 8)))
			working, stop := context.WithCancel(ctx)
			var running sync.WaitGroup
			running.Add(8)
			check(t, jobs.Work(working, func(context.Context, *dwell.Message) error {
				running.Done()
				running.Wait()
				stop()
				return nil
			}, &dwell.WorkerOptions{Concurrency: 8}))
			equal(t, must(jobs.Describe(ctx)).Details.Totals.Acknowledged, 8)
		})
	}
}

func TestConsumerSurvivesInvalidSettlementAndCancelledNext(t *testing.T) {
	ctx, _, jobs := setup(t)
	consumer := must(jobs.Consume(ctx, nil))
	brief, cancel := context.WithTimeout(ctx, time.Millisecond)
	defer cancel()
	_, err := consumer.Next(brief)
	equal(t, err, context.DeadlineExceeded)
	must(jobs.Publish(ctx, nil))
	m := must(consumer.Next(ctx))
	wantError(t, m.Snooze(ctx, 100*365*24*time.Hour), dwell.ErrInvalidArgument, "Delay must")
	check(t, m.Ack(ctx))
	check(t, consumer.Close())
	for _, err := range consumer.Messages(ctx) {
		t.Fatalf("a closed consumer yielded a result (error: %v)", err)
	}
}

func TestGoexitCountsAsFailure(t *testing.T) {
	ctx, _, jobs := setup(t)
	must(jobs.Publish(ctx, nil))
	working, stop := context.WithCancel(ctx)
	check(t, jobs.Work(working, func(context.Context, *dwell.Message) error {
		stop()
		runtime.Goexit()
		return nil
	}, nil))
	equal(t, must(jobs.Describe(ctx)).Details.Counts.Scheduled, 1)
}

func TestFailureIsLoggedWithIDAndKeptWithDeadLetter(t *testing.T) {
	ctx, server, jobs := setup(t, dwell.AttemptsMax(1), dwell.DeadLetter("dead"))
	dead, config := server.Client.Queue("dead"), server.Config
	check(t, dead.Declare(ctx))
	must(jobs.Publish(ctx, nil, dwell.ID("order-7")))
	var log strings.Builder
	config.Logger = slog.New(slog.NewTextHandler(&log, nil))
	working, stop := context.WithCancel(ctx)
	check(t, connect(t, config).Queue("jobs").Work(working, func(context.Context, *dwell.Message) error {
		stop()
		return (*os.PathError)(nil) // Its Unwrap method panics.
	}, &dwell.WorkerOptions{Name: "mailer"}))
	equal(t, strings.Contains(log.String(), "id=order-7"), true)
	death := must(dead.Receive(ctx, time.Minute)).Deaths[0]
	equal(t, death.Worker, "mailer")
	equal(t, strings.Contains(death.StackTrace, "PathError"), true)
}
