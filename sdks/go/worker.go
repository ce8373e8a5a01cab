package dwell

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"go/token"
	"reflect"
	"runtime/debug"
	"sync"
	"time"
)

// Handler processes a message. If it returns nil, the message is acknowledged. If it returns an error or panics, the
// message is retried after the queue's backoff, or else after 1 second, doubling up to a minute. Return [Reject],
// [RetryAfter] or [Snooze] to override this.
//
// A message can be delivered more than once. See [Message.Context] for the properties of ctx.
type Handler func(ctx context.Context, m *Message) error

// WorkerOptions holds the options of [Queue.Work].
type WorkerOptions struct {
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

// Reject returns an error that makes a worker fail the message without further attempts, with err as the reason.
func Reject(err error) error {
	err = cmp.Or(err, errors.New("rejected"))
	return &verdict{action{reject: true, reason: describe(err)}, err}
}

// RetryAfter returns an error that makes a worker count a failed attempt and retry after delay, with err as the reason.
// The delay is clamped to the range from 0 to 10 years.
func RetryAfter(delay time.Duration, err error) error {
	err = cmp.Or(err, errors.New("retry requested"))
	return &verdict{action{delayed: true, delay: clampDelay(delay), reason: describe(err)}, err}
}

// Snooze returns an error that makes a worker postpone the message without counting an attempt. The delay is clamped to
// the range from 0 to 10 years.
func Snooze(delay time.Duration) error {
	return &verdict{action{uncounted: true, delayed: true, delay: clampDelay(delay)}, fmt.Errorf("snoozed for %v", delay)}
}

func clampDelay(d time.Duration) time.Duration { return min(max(d, 0), 3650*24*time.Hour) }

// describe formats an error for the message's history. Unexported types, such as that of [errors.New], are not named.
func describe(err error) string {
	t := reflect.TypeOf(err)
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if token.IsExported(t.Name()) {
		return truncate(fmt.Sprintf("%s: %v", t.Name(), err))
	}
	return truncate(fmt.Sprint(err))
}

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
	consumer, err := q.startConsumer(ConsumerOptions{Prefetch: prefetch, AlwaysPrefetch: o.AlwaysPrefetch}, true)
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
	attributes := func(err error) []any {
		return []any{"queue", q.name, "sequence", m.lease.sequence, "attempt", m.Attempt, "error", err}
	}
	log := q.client.pool.log
	// The handler has its own goroutine, so that runtime.Goexit, as called by testing.T.Fatal, cannot end the worker's.
	result := make(chan error, 1)
	go func() {
		err := errors.New("the handler called runtime.Goexit")
		defer func() {
			if value := recover(); value != nil {
				err = fmt.Errorf("panic: %v", value)
				log.ErrorContext(ctx, "dwell: handler panicked", append(attributes(err), "stack", string(debug.Stack()))...)
			}
			result <- err
		}()
		err = handler(ctx, m)
	}()
	err := <-result
	if cause := context.Cause(m.leased); cause != nil {
		log.WarnContext(ctx, "dwell: message was cancelled during processing", attributes(cause)...)
		return
	}
	if m.settled.Load() {
		return
	}
	a := action{ack: true}
	if v, ok := errors.AsType[*verdict](err); ok {
		a = v.action
	} else if err != nil && parent.Err() != nil {
		a = requeue
	} else if err != nil {
		log.ErrorContext(ctx, "dwell: handler failed", attributes(err)...)
		a = action{defaultBackoff: true, reason: describe(err)}
	}
	report := func(err error) {
		log.WarnContext(ctx, "dwell: message was not settled and may be redelivered", attributes(err)...)
	}
	if _, err := m.consumer.startSettlement(m, a, report); err != nil {
		report(err)
	}
}
