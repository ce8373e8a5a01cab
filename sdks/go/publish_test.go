package dwell_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dwell.example/dwell"
	"dwell.example/dwell/dwelltest"
)

func TestPublishAllReportsEachMessage(t *testing.T) {
	ctx, _, jobs := setup(t, dwell.MessagesMax(2))
	invalid := dwell.Outgoing{Options: []dwell.PublishOption{dwell.ID("\xff")}}
	results, err := jobs.PublishAll(ctx, []dwell.Outgoing{{}, invalid, {}, {}})
	batch, ok := errors.AsType[*dwell.BatchError](err)
	equal(t, ok, true)
	check(t, errors.Join(batch.Errors[0], batch.Errors[2]))
	wantError(t, batch.Errors[1], dwell.ErrInvalidArgument, "UTF-8")
	wantError(t, batch.Errors[3], dwell.ErrQueueFull, "jobs")
	equal(t, must(jobs.Receive(ctx, 0)).Handle, results[0].Handle)
	equal(t, must(jobs.Receive(ctx, 0)).Handle, results[2].Handle)
}

func TestPartialBatchDoesNotClaimNoEffect(t *testing.T) {
	batch := func(errs ...error) error { return &dwell.BatchError{Errors: errs} }
	equal(t, errors.Is(batch(dwell.ErrUnavailable, dwell.ErrUnavailable), dwell.ErrUnavailable), true)
	equal(t, errors.Is(batch(nil, dwell.ErrUnavailable), dwell.ErrUnavailable), false)
	equal(t, errors.Is(batch(dwell.ErrOutcomeUnknown, dwell.ErrUnavailable), dwell.ErrUnavailable), false)
	equal(t, errors.Is(batch(dwell.ErrOutcomeUnknown, dwell.ErrUnavailable), dwell.ErrOutcomeUnknown), true)
}

// Contexts end at arbitrary points, so some calls are queued, some share a batch and some are alone in one.
func TestCancelledPublishesReportTruthfully(t *testing.T) {
	ctx, _, jobs := setup(t)
	var stored, unknown atomic.Int64
	var publishers sync.WaitGroup
	for range 16 {
		publishers.Go(func() {
			for i := range 100 {
				brief, cancel := context.WithTimeout(ctx, time.Duration(i)*100*time.Microsecond)
				_, err := jobs.Publish(brief, nil)
				cancel()
				switch {
				case err == nil:
					stored.Add(1)
				case errors.Is(err, dwell.ErrOutcomeUnknown):
					unknown.Add(1)
				case !errors.Is(err, dwell.ErrUnavailable):
					t.Errorf("unexpected error: %v", err)
				}
				if err != nil && !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("the error does not match the context's error: %v", err)
				}
			}
		})
	}
	publishers.Wait()
	must(jobs.Publish(ctx, nil))
	if ready := int64(must(jobs.Describe(ctx)).Ready) - 1; ready < stored.Load() || ready > stored.Load()+unknown.Load() {
		t.Fatalf("the queue has %d messages after %d successes and %d unknown outcomes", ready, stored.Load(), unknown.Load())
	}
}

func TestCancelledPublishWithoutConnectionHadNoEffect(t *testing.T) {
	t.Parallel()
	silent := must(net.Listen("tcp", "127.0.0.1:0"))
	defer silent.Close()
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		if conn, err := silent.Accept(); err == nil {
			cancel()
			conn.Close()
		}
	}()
	client := connect(t, dwell.Config{Servers: []string{silent.Addr().String()}, IgnoreEnvironment: true})
	_, err := client.Queue("jobs").Publish(ctx, nil)
	wantError(t, err, dwell.ErrUnavailable, "")
	wantError(t, err, context.Canceled, "")
}

func TestRecallCoversSeveralPages(t *testing.T) {
	ctx, _, jobs := setup(t)
	messages := make([]dwell.Outgoing, 1500)
	for i := range messages {
		messages[i].Options = []dwell.PublishOption{dwell.ID("a")}
	}
	must(jobs.PublishAll(ctx, messages))
	result := must(jobs.Recall(ctx, dwell.ID("a")))
	equal(t, result.Outcome, dwell.OutcomeDone)
	equal(t, len(result.Messages), 1500)
}

func TestAbsoluteTimes(t *testing.T) {
	t.Parallel()
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	ctx, server := t.Context(), dwelltest.Start(t, &dwelltest.Options{StartAt: start})
	equal(t, server.Now().UTC(), start)
	jobs := server.Client.Queue("jobs")
	check(t, jobs.Declare(ctx))
	published := must(jobs.Publish(ctx, nil, dwell.DueAt(start.Add(time.Hour))))
	equal(t, must(jobs.Reschedule(ctx, published.Handle, dwell.DueAt(start.Add(time.Minute+1)))).Outcome, dwell.OutcomeDone)
	server.Advance(2 * time.Minute)
	equal(t, must(jobs.Receive(ctx, 0)).DueAt.UTC(), start.Add(time.Minute+time.Millisecond))
}

func TestArgumentErrorsNameTheParameter(t *testing.T) {
	ctx, server, jobs := setup(t)
	second := func(_ any, err error) error { return err }
	idle := func(context.Context, *dwell.Message) error { return nil }
	for parameter, err := range map[string]error{
		"Delay":                    second(jobs.Publish(ctx, nil, dwell.Delay(-time.Nanosecond))),
		"TTL":                      second(jobs.Publish(ctx, nil, dwell.TTL(0))),
		"DueAt":                    second(jobs.Publish(ctx, nil, dwell.DueAt(time.Time{}))),
		"wait":                     second(jobs.Receive(ctx, time.Hour)),
		"Prefetch":                 second(jobs.Consume(ctx, &dwell.ConsumerOptions{Prefetch: -1})),
		"SessionTimeout":           second(jobs.Consume(ctx, &dwell.ConsumerOptions{SessionTimeout: time.Millisecond})),
		"LeaseTimeout":             jobs.Update(ctx, dwell.LeaseTimeout(time.Millisecond)),
		"GroupRateLimit: Interval": jobs.Update(ctx, dwell.GroupRateLimit(dwell.Rate{Count: 1})),
		"TimeZone":                 server.Client.Schedule("s").Declare(ctx, dwell.ScheduleDefinition{Queue: "jobs", Cron: "@daily", TimeZone: "Berlin"}),
		"UTF-8":                    second(server.Client.Queue("\xff").Consume(ctx, nil)),
		"Concurrency":              jobs.Work(ctx, idle, &dwell.WorkerOptions{Concurrency: 4, Prefetch: 2}),
		"Cron":                     server.Client.Schedule("s").Declare(ctx, dwell.ScheduleDefinition{Queue: "jobs"}),
	} {
		t.Run(parameter, func(t *testing.T) {
			wantError(t, err, dwell.ErrInvalidArgument, parameter)
			equal(t, strings.Contains(err.Error(), "_ms"), false)
		})
	}
}

func TestDelayAndDueAtCannotBeCombined(t *testing.T) {
	ctx, server, jobs := setup(t)
	delay := dwell.Delay(time.Hour)
	dueAt := dwell.DueAt(server.Now())
	both := []dwell.PublishOption{delay, dueAt}
	refused := func(_ any, err error) {
		t.Helper()
		wantError(t, err, dwell.ErrInvalidArgument, "Delay and DueAt")
	}

	refused(jobs.Publish(ctx, nil, both...))
	refused(jobs.Publish(ctx, nil, dueAt, dwell.CalendarTiming{Name: "office", Start: delay}))
	refused(server.Client.Exchange("events").Publish(ctx, "", nil, both...))
	refused(server.Client.Transact(ctx, dwell.Transaction{Messages: []dwell.Envelope{{Queue: jobs.Name(), Options: both}}}))
	refused(jobs.PublishAll(ctx, []dwell.Outgoing{{Options: both}}))

	// The rest of a batch is published, and the same option may be repeated.
	results, err := jobs.PublishAll(ctx, []dwell.Outgoing{{Options: both}, {Options: []dwell.PublishOption{delay, delay}}})
	refused(results, err)
	equal(t, results[0].Handle, dwell.Handle{})
	equal(t, must(jobs.Describe(ctx)).Scheduled, 1)
}
