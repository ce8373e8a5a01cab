package dwell_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/trace"

	"dwell.example/dwell"
)

// The conformance scenarios check the statements and rows, and the examples module runs them in PostgreSQL.

func TestOutboxRefusesWhatARowWouldLose(t *testing.T) {
	ctx := t.Context()
	outbox := dwell.NewOutbox(func(_ context.Context, sql string, _ ...any) (int, error) {
		t.Errorf("ran %s", sql)
		return 0, nil
	})
	jobs := outbox.Queue("jobs")

	for text, err := range map[string]error{
		"UTF-8":               jobs.Publish(ctx, nil, dwell.ID("\xff")),
		"OnConflict":          jobs.Publish(ctx, nil, dwell.ID("x"), dwell.OnConflict("overwrite")),
		"Delay":               jobs.Publish(ctx, nil, dwell.Delay(-time.Second)),
		"CalendarTiming.Name": jobs.Reschedule(ctx, "x", dwell.CalendarTiming{}),
		"got nil":             jobs.Reschedule(ctx, "x", nil),
		"queue name":          outbox.Queue("").Publish(ctx, nil),
	} {
		wantError(t, err, dwell.ErrInvalidArgument, text)
	}
}

func TestOutboxSendsTraceContextAndReturnsTheDriversError(t *testing.T) {
	var row string
	refused := errors.New("permission denied")
	outbox := dwell.NewOutbox(func(_ context.Context, _ string, args ...any) (int, error) {
		row = args[0].(string)
		return 0, refused
	})

	span := trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{2}})
	equal(t, outbox.Queue("jobs").Publish(trace.ContextWithSpanContext(t.Context(), span), nil), refused)
	equal(t, strings.Contains(row, `"headers":{"traceparent":"00-`+span.TraceID().String()), true)
}
