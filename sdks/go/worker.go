package dwell

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"sync"
	"time"
)

// Handler processes a message. If it returns nil, the message is acknowledged. If it returns an error or panics, the
// message is retried after the queue's backoff, or else after 1 second, doubling up to a minute. Return [Reject],
// [RetryAfter] or [Snooze] to override this.
//
// A failure is recorded with the error and its causes (up to 1,024 bytes), a stack trace (up to 8,192 bytes) and the
// worker's name. A panic always has a stack trace. An error has one if it, or one of its causes, prints it for %+v.
//
// A message can be delivered more than once. See [Message.Context] for the properties of ctx.
type Handler func(ctx context.Context, m *Message) error

// Middleware wraps a handler, for example to add logging, metrics or a timeout. It can change the context and the
// result. A panic passes through it before the worker recovers.
type Middleware func(next Handler) Handler

// WorkerOptions holds the options of [Queue.Work].
type WorkerOptions struct {
	// Name identifies the worker in failures and consumer lists. It is truncated to 255 bytes. Defaults to host:pid.
	Name string
	// Middleware wraps the handler. The first element is the outermost.
	Middleware []Middleware
	// Concurrency is the number of handlers that run at a time, from 1 to 10,000. Defaults to 1.
	Concurrency int
	// Prefetch limits the unsettled messages that the worker holds, from Concurrency to 10,000. Defaults to twice the
	// concurrency.
	Prefetch int
	// AlwaysPrefetch is described at [ConsumerOptions].
	AlwaysPrefetch bool
	// ShutdownTimeout is the time after which a stopping worker cancels the contexts of running handlers. If they then
	// fail, their messages are requeued without counting an attempt. By default, handlers are not cancelled.
	ShutdownTimeout time.Duration
}

// verdict is a handler's error that selects how the message is settled.
type verdict struct {
	action action
	err    error
}

func (v *verdict) Error() string { return v.err.Error() }
func (v *verdict) Unwrap() error { return v.err }

// Reject returns an error that makes a worker fail the message without further attempts, and record err.
func Reject(err error) error {
	err = cmp.Or(err, errors.New("rejected"))
	return &verdict{action{reject: true}, err}
}

// RetryAfter returns an error that makes a worker count a failed attempt and retry after delay, and record err.
// The delay is clamped to the range from 0 to 10 years.
func RetryAfter(delay time.Duration, err error) error {
	err = cmp.Or(err, errors.New("retry requested"))
	return &verdict{action{delayed: true, delay: clampDelay(delay)}, err}
}

// Snooze returns an error that makes a worker postpone the message without counting an attempt. The delay is clamped to
// the range from 0 to 10 years.
func Snooze(delay time.Duration) error {
	return &verdict{action{uncounted: true, delayed: true, delay: clampDelay(delay)}, fmt.Errorf("snoozed for %v", delay)}
}

func clampDelay(d time.Duration) time.Duration { return min(max(d, 0), 3650*24*time.Hour) }

// Work runs handler for the queue's messages until ctx ends. It then requeues prefetched messages, waits for running
// handlers and returns the result of [Consumer.Close]. The options may be nil.
//
// The worker waits for the cluster at startup and reconnects indefinitely. It logs and returns a permanent error, such
// as [ErrNotFound], [ErrPermissionDenied] or [ErrClosed].
func (q *Queue) Work(ctx context.Context, handler Handler, options *WorkerOptions) error {
	err := q.work(ctx, handler, *cmp.Or(options, &WorkerOptions{}))
	if err != nil {
		q.client.pool.log.ErrorContext(ctx, "dwell: worker stopped", "queue", q.name, "error", err)
	}
	return err
}

func (q *Queue) work(ctx context.Context, handler Handler, o WorkerOptions) error {
	concurrency := cmp.Or(o.Concurrency, 1)
	prefetch := cmp.Or(o.Prefetch, min(2*concurrency, prefetchMax))
	if concurrency < 1 || concurrency > prefetch {
		return newError(ErrInvalidArgument, "Concurrency must be between 1 and Prefetch (got %d and %d)", concurrency, prefetch)
	}
	if handler == nil {
		return newError(ErrInvalidArgument, "handler must not be nil")
	}
	if err := nonNegative("ShutdownTimeout", o.ShutdownTimeout); err != nil {
		return err
	}
	for _, wrap := range slices.Backward(o.Middleware) {
		handler = wrap(handler)
	}
	consumer, err := q.startConsumer(ConsumerOptions{Prefetch: prefetch, AlwaysPrefetch: o.AlwaysPrefetch, worker: o.Name}, true)
	if err != nil {
		return err
	}
	handling, interrupt := context.WithCancel(context.WithoutCancel(ctx))
	defer interrupt()
	defer context.AfterFunc(ctx, func() {
		if consumer.stop(); o.ShutdownTimeout > 0 {
			time.AfterFunc(o.ShutdownTimeout, interrupt)
		}
	})()
	errs := make([]error, concurrency)
	var slots sync.WaitGroup
	for i := range concurrency {
		slots.Go(func() {
			for {
				m, err := consumer.Next(ctx)
				if err != nil {
					if ctx.Err() == nil {
						errs[i] = err
					}
					return
				}
				m.worker = o.Name
				q.handle(handling, handler, m)
			}
		})
	}
	slots.Wait()
	return cmp.Or(cmp.Or(errs...), consumer.Close())
}

// handle runs the handler and settles the message without waiting for the server.
func (q *Queue) handle(parent context.Context, handler Handler, m *Message) {
	ctx, cancel := m.Context(parent)
	defer cancel()
	log := func(level slog.Level, text string, details ...any) {
		q.client.pool.log.With("queue", q.name, "id", m.ID, "sequence", m.lease.sequence, "attempt", m.Attempt).
			Log(ctx, level, text, details...)
	}
	a := runHandler(ctx, handler, m)
	failed, interrupted := a.defaultBackoff, parent.Err() != nil || m.leased.Err() != nil
	if failed && a.stackTrace != "" {
		log(slog.LevelError, "dwell: handler failed", "error", a.error, "stack_trace", a.stackTrace)
	} else if failed && !interrupted {
		log(slog.LevelError, "dwell: handler failed", "error", a.error)
	}
	switch {
	case m.settled.Load():
		return
	case m.leased.Err() != nil:
		log(slog.LevelWarn, "dwell: message was cancelled during processing", "error", context.Cause(m.leased))
		return
	case failed && interrupted:
		a = requeue
	}
	unsettled := func(err error) {
		log(slog.LevelWarn, "dwell: message was not settled and may be redelivered", "error", err)
	}
	if _, err := m.consumer.startSettlement(m, a, unsettled); err != nil {
		unsettled(err)
	}
}

// runHandler returns the action that the handler's result selects. The handler has its own goroutine, so that
// runtime.Goexit, as called by testing.T.Fatal, cannot end the worker's.
func runHandler(ctx context.Context, handler Handler, m *Message) action {
	result := make(chan action, 1)
	go func() {
		returned := false
		defer func() {
			if value := recover(); value != nil {
				result <- m.actionFor(&panicError{fmt.Sprint("panic: ", value), string(debug.Stack())})
			} else if !returned {
				result <- m.actionFor(&panicError{"the handler called runtime.Goexit", string(debug.Stack())})
			}
		}()
		// The error is examined here because its methods can panic too.
		result <- m.actionFor(handler(ctx, m))
		returned = true
	}()
	return <-result
}

func (m *Message) actionFor(err error) action {
	if err == nil {
		return action{ack: true}
	}
	a := action{defaultBackoff: true}
	if v, ok := errors.AsType[*verdict](err); ok {
		a = v.action
	}
	if !a.uncounted {
		a.failureReport = m.report(err)
	}
	return a
}
