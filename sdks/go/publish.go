package dwell

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.opentelemetry.io/otel/propagation"

	pb "dwell.example/dwell/dwellv1"
)

// Published is the result of a successful publish.
type Published struct {
	// Handle identifies the stored message, or the original message if this one was dropped.
	Handle Handle
	// Additional identifies the copies in further queues, if an exchange routed the message to several.
	Additional []Handle
	// Duplicate is true if the message was dropped because of its [DedupeID].
	Duplicate bool
	// OriginalState is the state of a duplicate's original: "scheduled", "ready", "leased" or "gone".
	OriginalState string
	// Conflict is the effect of [OnConflict], or nil without that option.
	Conflict *Conflict
	// DueAt is the result of [CalendarTiming], or zero without that option. A duplicate has that of its original.
	DueAt time.Time
}

// Conflict is the effect of a publish with [OnConflict].
type Conflict struct {
	// Outcome is "inserted", "kept", "replaced", "rescheduled", or "successor" if the message waits for a leased one.
	Outcome string
	// DueAt is the due time of the message that is now waiting.
	DueAt time.Time
	// Capped is true if [MaxWait] shortened the delay.
	Capped bool
}

// Publish stores a message, and returns once a majority of replicas has it on disk. The body is limited to 16 MiB by
// default. The OpenTelemetry span context of ctx is sent in the traceparent and tracestate headers.
//
// Concurrent calls are batched, and the client's retries never store a message twice. After [ErrOutcomeUnknown], the
// message may have been stored; use [DedupeID] to make your own retry safe. After [ErrQueueFull], [ErrNotFound],
// [ErrInvalidArgument] or [ErrUnavailable], it was not stored.
func (q *Queue) Publish(ctx context.Context, body []byte, opts ...PublishOption) (Published, error) {
	m, err := prepare(ctx, "", q.name, body, opts)
	if err != nil {
		return Published{}, err
	}

	out := newOutgoing(m)
	q.client.submit(ctx, destination{queue: q.name}, []*outgoing{out})
	return out.published, out.err
}

// Outgoing is a message for [Queue.PublishAll].
type Outgoing struct {
	Body    []byte
	Options []PublishOption
}

// PublishAll publishes messages in order, and returns one result for each. It is not atomic: if any message fails, the
// error is a [*BatchError], and the results of the other messages are valid.
func (q *Queue) PublishAll(ctx context.Context, messages []Outgoing) ([]Published, error) {
	results, errs := make([]Published, 0, len(messages)), make([]error, 0, len(messages))
	var outage error
	for rest := messages; len(rest) > 0; {
		if outage != nil {
			results, rest = append(results, Published{}), rest[1:]
			errs = append(errs, outage)
			continue
		}
		// Submitting one batch at a time bounds the memory for copies, and gives each batch its own timeout.
		var batch, valid []*outgoing
		for size := 0; len(rest) > 0 && len(batch) < batchMessagesMax && size < batchBytesMax; rest = rest[1:] {
			m, err := prepare(ctx, "", q.name, rest[0].Body, rest[0].Options)
			if err != nil {
				batch = append(batch, &outgoing{err: err})
				continue
			}

			out := newOutgoing(m)
			batch = append(batch, out)
			valid = append(valid, out)
			size += out.size
		}
		q.client.submit(ctx, destination{queue: q.name}, valid)
		for _, out := range batch {
			results, errs = append(results, out.published), append(errs, out.err)
			if outage == nil && (errors.Is(out.err, ErrUnavailable) || errors.Is(out.err, ErrOutcomeUnknown)) {
				outage = newError(ErrUnavailable, "not sent because an earlier message got no response").because(contextError(ctx))
			}
		}
	}
	if cmp.Or(errs...) != nil {
		return results, &BatchError{Errors: errs}
	}
	return results, nil
}

// BatchError reports the messages that [Queue.PublishAll] could not confirm.
type BatchError struct {
	// Errors has one entry per message, which is nil if the message was published.
	Errors []error
}

func (e *BatchError) Error() string {
	failed := slices.DeleteFunc(slices.Clone(e.Errors), func(err error) bool { return err == nil })
	return fmt.Sprintf("%d of %d messages were not confirmed; first error: %v", len(failed), len(e.Errors), cmp.Or(failed...))
}

// Is reports whether the error of any message matches target. [ErrUnavailable] means that the call had no effect, so it
// matches only if it applies to every message.
func (e *BatchError) Is(target error) bool {
	if target == ErrUnavailable {
		return !slices.ContainsFunc(e.Errors, func(err error) bool { return !errors.Is(err, target) })
	}
	return slices.ContainsFunc(e.Errors, func(err error) bool { return errors.Is(err, target) })
}

func prepare(ctx context.Context, exchange, routingKey string, body []byte, opts []PublishOption) (*pb.PublishMessage, error) {
	// The body is copied because a cancelled call returns while its batch may still be retried.
	m, err := newPublishMessage(routingKey, bytes.Clone(body), opts)
	if err != nil {
		return nil, err
	}

	m.Exchange = exchange
	if _, explicit := m.Message.Headers["traceparent"]; !explicit {
		headers := propagation.MapCarrier{}
		if (propagation.TraceContext{}).Inject(ctx, headers); len(headers) > 0 {
			maps.Copy(headers, m.Message.Headers)
			m.Message.Headers = headers
		}
	}
	return m, nil
}

func publishedFrom(result *pb.PublishResult) (Published, error) {
	published := Published{Handle: handleFrom(result.Handle), DueAt: fromMillis(result.DueAtMs)}
	for _, additional := range result.Additional {
		published.Additional = append(published.Additional, handleFrom(additional.Handle))
	}
	switch {
	case result.Explanation != "":
		return Published{}, newError(ErrQueueFull, "%s", result.Explanation)
	case result.Outcome == pb.PublishOutcome_PUBLISH_OUTCOME_REJECTED:
		return Published{}, newError(ErrQueueFull, "queue %q is full; retry later or raise its limits", result.RejectedBy)
	case result.Handle == nil:
		return Published{}, newError(ErrUnroutable, "the message reached no queue")
	case result.Outcome == pb.PublishOutcome_PUBLISH_OUTCOME_DUPLICATE:
		published.Duplicate, published.OriginalState = true, enumName(result.OriginalState, "ORIGINAL_STATE_")
	case result.Conflict != nil:
		c := result.Conflict
		published.Conflict = &Conflict{enumName(c.Outcome, "CONFLICT_OUTCOME_"), fromMillis(c.DueAtMs), c.Capped}
	}
	return published, nil
}
