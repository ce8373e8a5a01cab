package dwell

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	pb "dwell.example/dwell/dwellv1"
)

// retryPolicy describes the side effects of a request, which determine how it is retried.
type retryPolicy int

const (
	readOnly   retryPolicy = iota
	idempotent             // by nature, or through a producer sequence number
	creates                // idempotent, but waiting does not help against a resource limit
	deletes                // idempotent, but a retry gets NotFound if an earlier attempt succeeded
	atMostOnce             // retried only if the previous attempt had no effect
)

// failure is an attempt's error that a retry may resolve.
type failure struct {
	reason    string
	sent      bool // the request may have taken effect
	exhausted bool
	hint      time.Duration // the retry delay that the server requested
}

func (f *failure) Error() string { return f.reason }

// caller is a gRPC connection for the generated stubs that adds node selection, credentials and retries.
type caller struct {
	*pool
	policy   retryPolicy
	longPoll time.Duration // extends the timeouts
	deadline time.Time     // replaces the client's timeout, if set
	repeated *bool         // if not nil, set to true once a failed attempt may have taken effect
}

func (c caller) Invoke(ctx context.Context, method string, request, response any, opts ...grpc.CallOption) error {
	return c.retry(ctx, method, request, func(ctx context.Context, conn *conn, more []grpc.CallOption) error {
		return conn.Invoke(c.outgoing(ctx, conn.address), method, request, response, append(more, opts...)...)
	})
}

// follow makes a call that streams its progress, and fails unless handle reports that it is done. The client's timeout
// limits only the wait for the first response. After a retry, first is true again.
func follow[R any](ctx context.Context, c caller, method string, request any, handle func(r *R, first bool) (done bool)) error {
	c.repeated = new(bool)
	return c.retry(ctx, method, request, func(attempt context.Context, conn *conn, opts []grpc.CallOption) error {
		streaming, cancel := c.bind(c.outgoing(ctx, conn.address))
		defer cancel()
		liftTimeout := context.AfterFunc(attempt, cancel)
		defer liftTimeout()
		stream, err := conn.NewStream(streaming, &grpc.StreamDesc{ServerStreams: true}, method, opts...)
		if err == nil {
			err = stream.SendMsg(request)
		}
		done := false
		for first := true; err == nil; first = false {
			next := new(R)
			if err = stream.RecvMsg(next); err == nil {
				liftTimeout()
				*c.repeated = c.policy != readOnly
				done = handle(next, first)
			}
		}
		if done {
			return nil
		} else if err == io.EOF {
			return io.ErrUnexpectedEOF
		}
		return err
	})
}

// sender makes one attempt at a call, and returns gRPC's error.
type sender func(context.Context, *conn, []grpc.CallOption) error

// retry repeats send until it succeeds, the policy forbids another attempt, or the time is up.
func (c caller) retry(ctx context.Context, method string, request any, send sender) error {
	started := time.Now()
	if c.deadline.IsZero() {
		c.deadline = started.Add(c.timeout + c.longPoll)
	}
	if c.repeated == nil {
		c.repeated = new(bool)
	}
	bound, unbind := c.bind(ctx)
	defer unbind()
	bound, cancel := context.WithDeadline(bound, c.deadline)
	defer cancel()
	retry := newBackoff()
	for {
		err := c.attempt(bound, request, send)
		failed, retryable := err.(*failure)
		if !retryable {
			return c.finalError(err)
		}
		// A batch of mutations can reach a resource limit after some of them have been applied.
		partial := failed.exhausted && method == pb.Inventory_MutateBatch_FullMethodName
		*c.repeated = *c.repeated || partial || failed.sent && c.policy != readOnly
		if retry.shouldWarn() {
			c.log.WarnContext(ctx, "dwell: no node is available; retrying", "method", method, "error", failed)
		}
		if !(*c.repeated && c.policy == atMostOnce) && retry.sleep(bound, failed.hint) {
			continue
		}
		elapsed, cause := time.Since(started).Round(time.Millisecond), contextError(ctx)
		switch {
		case *c.repeated:
			return newError(ErrOutcomeUnknown, "no response after %v; the call may have taken effect: %v", elapsed, failed).because(cause)
		case c.ctx.Err() != nil:
			return newError(ErrClosed, "the client is closed")
		case failed.exhausted:
			return newError(ErrResourceExhausted, "%v", failed).because(cause)
		}
		return newError(ErrUnavailable, "no node served the call within %v: %v", elapsed, failed).because(cause)
	}
}

// finalError returns the error to report for a call whose last attempt has returned err.
func (c caller) finalError(err error) error {
	if *c.repeated && c.hidesEarlierAttempt(err) {
		return newError(ErrOutcomeUnknown, "an earlier attempt may have succeeded, but the retry failed: %v", err)
	}
	return err
}

// hidesEarlierAttempt reports whether a retry can fail with err although an earlier attempt succeeded.
func (c caller) hidesEarlierAttempt(err error) bool {
	refused, ok := errors.AsType[*Error](err)
	if !ok {
		return err != nil
	}
	switch refused.reason() {
	case pb.ErrorReason_ERROR_REASON_UPGRADE_REQUIRED, pb.ErrorReason_ERROR_REASON_UNKNOWN_FIELD:
		// A node with another version may have accepted the request.
		return true
	}
	switch refused.Kind {
	case ErrInvalidArgument, ErrAlreadyExists, ErrFailedPrecondition:
		return false
	case ErrNotFound:
		return c.policy == deletes
	}
	return true
}

func (c caller) attempt(ctx context.Context, request any, send sender) error {
	conn, err := c.acquire(ctx)
	if err != nil {
		return &failure{reason: strings.ReplaceAll(err.Error(), "\n", "; ")}
	}
	defer c.release(conn)
	var header, trailer metadata.MD
	var remote peer.Peer
	opts := []grpc.CallOption{grpc.Header(&header), grpc.Trailer(&trailer), grpc.Peer(&remote)}
	sentAt := time.Now()
	// An attempt may use all the remaining time, because it ends early if its connection falls silent.
	if err = send(ctx, conn, opts); err == nil {
		c.observe(header)
		return nil
	}
	if err := encodingError(err, request); err != nil {
		return err
	}
	s := status.Convert(err)
	if s.Code() == codes.ResourceExhausted && (c.policy == creates || errors.Is(rejection(s), ErrQueueFull)) {
		return rejection(s)
	}
	// gRPC reports the peer only if it opened a stream.
	sent := remote.Addr != nil
	if ctx.Err() != nil && isTransient(s) && time.Since(sentAt) < c.longPoll+time.Second {
		// The caller gave up too early to cast doubt on the node.
		return &failure{reason: fmt.Sprintf("%s: %s", conn.address, s.Message()), sent: sent}
	}
	return c.classify(conn, s, trailer, sent)
}

// classify returns a *failure if s is retryable and an *Error otherwise. It retires the connection if it is at fault.
func (p *pool) classify(c *conn, s *status.Status, trailer metadata.MD, sent bool) error {
	exhausted := s.Code() == codes.ResourceExhausted
	if !exhausted && !isTransient(s) {
		return rejection(s)
	}
	hint, _ := strconv.Atoi(firstValue(trailer, "dwell-retry-after-ms"))
	// A hint shows that the connection works. It is still replaced eventually, because its node may be partitioned.
	if !exhausted && (hint == 0 || time.Since(c.openedAt) > time.Second) {
		p.retire(c)
	}
	p.observe(trailer)
	return &failure{
		reason:    fmt.Sprintf("%s: %v: %s", c.address, s.Code(), s.Message()),
		sent:      sent && !exhausted,
		exhausted: exhausted,
		hint:      time.Duration(hint) * time.Millisecond,
	}
}

func (c caller) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	connecting, stop := context.WithTimeout(ctx, c.timeout)
	defer stop()
	conn, err := c.acquireForStream(connecting)
	if err != nil {
		return nil, newError(ErrUnavailable, "%v", err).because(contextError(ctx))
	}
	ctx, cancel := c.bind(c.outgoing(ctx, conn.address))
	context.AfterFunc(ctx, func() { c.release(conn) })
	stream, err := conn.NewStream(ctx, desc, method, append(opts[:len(opts):len(opts)], grpc.OnFinish(func(error) { cancel() }))...)
	if err != nil {
		cancel()
		return nil, err
	}
	return stream, nil
}

// backoff paces the retries and the warnings of one outage.
type backoff struct {
	next   time.Duration
	warnAt time.Time
}

func newBackoff() backoff {
	// The first warning waits long enough for a leader election to finish.
	return backoff{next: 10 * time.Millisecond, warnAt: time.Now().Add(time.Second)}
}

// sleep waits before the next attempt. It returns false if ctx ends first.
func (b *backoff) sleep(ctx context.Context, hint time.Duration) bool {
	delay := max(b.next/2, min(hint, 5*time.Second)) + rand.N(b.next)
	b.next = min(b.next*5/4, 100*time.Millisecond)
	select {
	case <-time.After(delay):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func (b *backoff) shouldWarn() bool {
	if time.Now().Before(b.warnAt) {
		return false
	}
	b.warnAt = time.Now().Add(10 * time.Second)
	return true
}
