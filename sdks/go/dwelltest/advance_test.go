package dwelltest

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dwell.example/dwell"
)

func working(queue *dwell.Queue, handler dwell.Handler) AdvanceOption {
	return Worker(queue.Name(), func(ctx context.Context) error { return queue.Work(ctx, handler, nil) })
}

func TestAdvanceRunsRetriesAndFollowUpsAtTheirTimes(t *testing.T) {
	t.Parallel()
	ctx, server := t.Context(), Start(t, nil).Namespace(t)
	start := server.Now()

	var pushed atomic.Int32
	endpoint := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { pushed.Add(1) }))
	defer endpoint.Close()
	hooks := server.Client.Queue("hooks")
	check(t, hooks.Declare(ctx, dwell.Push(dwell.PushSettings{URL: endpoint.URL})))

	jobs := server.Client.Queue("jobs")
	check(t, jobs.Declare(ctx, dwell.FixedBackoff(time.Hour)))
	_, err := jobs.Publish(ctx, nil)
	check(t, err)

	var dueAfter []time.Duration
	server.Advance(3*time.Hour, working(jobs, func(ctx context.Context, m *dwell.Message) error {
		dueAfter = append(dueAfter, m.DueAt.Sub(start))
		if m.Attempt < 3 {
			return errors.New("not yet")
		}
		_, err := hooks.Publish(ctx, nil, dwell.Delay(time.Hour))
		return err
	}))

	if !slices.Equal(dueAfter, []time.Duration{0, time.Hour, 2 * time.Hour}) || pushed.Load() != 1 {
		t.Fatalf("got attempts after %v, and %d push requests", dueAfter, pushed.Load())
	}
	info, err := jobs.Describe(ctx)
	check(t, err)
	if info.Consumers != 0 {
		t.Fatal("the worker is still attached")
	}
}

func TestAdvanceExplainsFailures(t *testing.T) {
	t.Parallel()
	server := Start(t, nil)
	jobs := server.Client.Queue("jobs")
	check(t, jobs.Declare(t.Context()))
	_, err := jobs.Publish(t.Context(), nil)
	check(t, err)

	idle := func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	}
	hanging := working(jobs, func(context.Context, *dwell.Message) error {
		<-t.Context().Done()
		return nil
	})

	// The message stays in the queue, so only the failure can end each call.
	for _, test := range []struct {
		want    string
		options []AdvanceOption
	}{
		{"no license", []AdvanceOption{Worker("jobs", func(context.Context) error { return errors.New("no license") })}},
		{"returned before", []AdvanceOption{Worker("jobs", func(context.Context) error { return nil })}},
		{"missing", []AdvanceOption{Worker("missing", idle)}},
		{"must not be empty", []AdvanceOption{Outbox("")}},
		{"needs the option Outbox", []AdvanceOption{OutboxSchema("shop")}},
		{"jobs", []AdvanceOption{hanging, Timeout(300 * time.Millisecond)}},
	} {
		if err := server.advance(time.Hour, test.options...); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("got error %v, want one containing %q", err, test.want)
		}
	}
}
