package dwell

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/propagation"

	pb "dwell.example/dwell/dwellv1"
)

// Message is a delivered message. Outside a worker, settle it with Ack, Nack, Reject, Requeue or Snooze.
//
// Those methods wait for the server. They return [ErrLeaseLost] if the lease has ended or the message was already
// settled, and [ErrOutcomeUnknown] if no response arrived.
type Message struct {
	Handle        Handle
	Body          []byte
	ID            string
	Headers       map[string]string
	Priority      uint8
	ContentType   string
	CorrelationID string
	ReplyTo       string
	Group         string
	Attempt       int    // starts at 1
	Exchange      string // empty if the message was published directly to a queue
	RoutingKey    string
	PublishedAt   time.Time
	DueAt         time.Time // the time at which the message became ready
	Deaths        []Death   // the dead-letter history, newest first

	queue    *Queue
	lease    lease
	worker   string          // WorkerOptions.Name
	consumer *Consumer       // nil for a message from Receive
	leased   context.Context // cancelled when the lease is known to be lost
	revoke   context.CancelCauseFunc
	// uncertain is true once a settlement may have been applied without a response.
	uncertain atomic.Bool
	settled   atomic.Bool
	pending   *settlement // guarded by consumer.mu
	// transactions counts the calls of Transact that are acknowledging the message.
	transactions atomic.Int32
}

// Death is an entry in a message's dead-letter history.
type Death struct {
	Queue      string
	Reason     string // "expired", "rejected", "exhausted" or "overflow"
	Error      string // the last failure's error and its causes
	StackTrace string
	Worker     string
	Count      int
	LastAt     time.Time
}

type lease struct{ sequence, token uint64 }

func leaseFrom(l *pb.Lease) lease { return lease{l.Sequence, l.Token} }

func (l lease) proto() *pb.Lease { return &pb.Lease{Sequence: l.sequence, Token: l.token} }

func newMessage(q *Queue, c *Consumer, d *pb.Delivery) *Message {
	content := d.GetMessage()
	m := &Message{
		Handle: handleFrom(d.Handle), Body: content.GetBody(), ID: content.GetMessageId(), Headers: content.GetHeaders(),
		Priority: uint8(content.GetPriority()), ContentType: content.GetContentType(),
		CorrelationID: content.GetCorrelationId(), ReplyTo: content.GetReplyTo(), Group: d.Group,
		Attempt: int(d.Attempt), Exchange: d.Exchange, RoutingKey: d.RoutingKey,
		PublishedAt: fromMillis(d.PublishedAtMs), DueAt: fromMillis(d.DueAtMs), Deaths: deathsFrom(d.Deaths),
		queue: q, consumer: c, lease: lease{d.Handle.GetSequence(), d.Token},
	}
	m.leased, m.revoke = context.WithCancelCause(context.Background())
	return m
}

func deathsFrom(deaths []*pb.Death) (converted []Death) {
	for _, d := range deaths {
		converted = append(converted, Death{
			Queue: d.Queue, Reason: enumName(d.Reason, "DEATH_REASON_"), Error: d.Error, StackTrace: d.StackTrace,
			Worker: d.Worker, Count: int(d.Count), LastAt: fromMillis(d.LastAtMs),
		})
	}
	return converted
}

// Context returns a context for processing the message, derived from parent. Workers pass it to their handlers.
//
// It carries the publisher's OpenTelemetry span context. For a message from a consumer, it is cancelled when the message
// is revoked, exceeds the [WorkTimeout] or otherwise loses its lease. [context.Cause] then matches [ErrLeaseLost].
func (m *Message) Context(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(propagation.TraceContext{}.Extract(parent, propagation.MapCarrier(m.Headers)))
	if m.leased == nil { // The message was built by the application, for example in a test.
		return ctx, func() { cancel(nil) }
	}
	stop := context.AfterFunc(m.leased, func() { cancel(context.Cause(m.leased)) })
	return ctx, func() { stop(); cancel(nil) }
}

// Ack removes the message from the queue.
func (m *Message) Ack(ctx context.Context) error { return m.settle(ctx, action{ack: true}) }

// Nack records a failed attempt. The message is retried after the queue's backoff, or immediately if there is none. The
// error may be nil, and is recorded as for a [Handler].
func (m *Message) Nack(ctx context.Context, err error) error {
	return m.settle(ctx, action{failureReport: m.report(err)})
}

// NackAfter is like [Message.Nack], but retries the message after delay, from 0 to 10 years.
func (m *Message) NackAfter(ctx context.Context, delay time.Duration, err error) error {
	return m.settle(ctx, action{delayed: true, delay: delay, failureReport: m.report(err)})
}

// Reject fails the message for good; see [KeepFailed] and [DeadLetter]. It records err like Nack.
func (m *Message) Reject(ctx context.Context, err error) error {
	return m.settle(ctx, action{reject: true, failureReport: m.report(err)})
}

// Requeue returns the message to its position in the queue without counting an attempt.
func (m *Message) Requeue(ctx context.Context) error { return m.settle(ctx, requeue) }

// Snooze postpones the message by delay, from 0 to 10 years, without counting an attempt.
func (m *Message) Snooze(ctx context.Context, delay time.Duration) error {
	return m.settle(ctx, action{uncounted: true, delayed: true, delay: delay})
}

// action is a way to settle a message. Equal actions can share a request.
type action struct {
	ack, reject, uncounted, delayed, defaultBackoff bool
	delay                                           time.Duration
	failureReport
}

var requeue = action{uncounted: true}

func (a action) delayMillis() *int64 {
	if !a.delayed {
		return nil
	}
	return new(millis(a.delay))
}

func (m *Message) report(err error) failureReport {
	return newFailureReport(err, cmp.Or(m.worker, defaultWorkerName()))
}

func (m *Message) settle(ctx context.Context, a action) error {
	if err := nonNegative("delay", a.delay); err != nil {
		return err
	}
	switch {
	case m.queue == nil:
		return newError(ErrInvalidArgument, "the message was not delivered by a queue")
	case m.consumer != nil:
		return m.consumer.settle(ctx, m, a)
	}
	return m.settleUnary(ctx, a)
}

// lost returns the error for settling a message whose lease has ended.
func (m *Message) lost() error {
	if m.uncertain.Load() && !m.settled.Load() {
		return newError(ErrOutcomeUnknown, "message %d may have been settled, but the response was lost", m.lease.sequence)
	}
	return newError(ErrLeaseLost, "message %d was already settled, or its lease expired or was revoked", m.lease.sequence)
}
