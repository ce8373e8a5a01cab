package dwell

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"iter"
	"slices"
	"sync"
	"time"
)

const (
	prefetchMax = 10_000
	// unclaimedTimeout is the time after which an on-demand delivery is returned if no caller has taken it.
	unclaimedTimeout = 50 * time.Millisecond
)

// ConsumerOptions holds the options of [Queue.Consume].
type ConsumerOptions struct {
	// Prefetch limits the unsettled messages that the consumer holds, from 1 to 10,000. Defaults to 100.
	Prefetch int
	// SessionTimeout is how long leases outlast a broken connection, from 100 ms to 24 hours. Defaults to 30 seconds.
	SessionTimeout time.Duration
	// AlwaysPrefetch prefetches even if the queue has a work timeout, rate limit or concurrency limit. Those then apply
	// when a message is prefetched. By default, such a queue delivers one message per waiting caller.
	AlwaysPrefetch bool

	worker string // the name of the worker that owns the consumer, if it has one
}

// Consumer is a stream of messages from one queue. Once attached, it reconnects indefinitely and keeps its leases, which
// need no renewal. A message that is never settled occupies a prefetch slot until the consumer is closed.
type Consumer struct {
	queue    *Queue
	options  ConsumerOptions
	id       string
	abort    context.CancelFunc
	attached chan struct{} // closed after the first attach
	done     chan struct{} // closed after the consumer has ended
	wake     chan struct{} // tells the stream's writer that there may be something to send

	mu         sync.Mutex
	held       map[uint64]*Message // all leased messages by sequence number, including unconfirmed settlements
	buffer     []*Message          // messages that no caller has taken yet
	waiters    []chan *Message     // blocked calls of Next, oldest first
	started    uint64              // the newest token that a caller has taken
	validUntil time.Time           // the time from which the session may have expired
	flow       flow
	unclaimed  *time.Timer
	unsent     []*settlement
	sent       map[uint64][]*settlement // by request ID
	requestID  uint64
	epoch      uint64 // the number of attach requests sent
	stopped    bool   // no more messages are handed out
	closing    bool
	closeErr   error // set if closing failed while messages were leased
	err        error // set when the consumer has ended
}

// Consume attaches a consumer, which the caller must close. The options may be nil. The context applies only to
// attaching. It returns [ErrUnavailable] if no node responds within [Config.Timeout].
func (q *Queue) Consume(ctx context.Context, options *ConsumerOptions) (*Consumer, error) {
	c, err := q.startConsumer(*cmp.Or(options, &ConsumerOptions{}), false)
	if err != nil {
		return nil, err
	}
	select {
	case <-c.attached:
		return c, nil
	case <-c.done:
		return nil, c.err
	case <-ctx.Done():
		go c.Close()
		err := contextError(ctx)
		return nil, newError(ErrUnavailable, "the consumer did not attach: %v", err).because(err)
	}
}

func (q *Queue) startConsumer(options ConsumerOptions, waitForCluster bool) (*Consumer, error) {
	options.Prefetch = cmp.Or(options.Prefetch, 100)
	if options.Prefetch < 1 || options.Prefetch > prefetchMax {
		return nil, newError(ErrInvalidArgument, "Prefetch must be between 1 and %d (got %d)", prefetchMax, options.Prefetch)
	}
	client := q.client
	client.mu.Lock()
	defer client.mu.Unlock()
	if client.closed {
		return nil, newError(ErrClosed, "the client is closed")
	}
	ctx, abort := context.WithCancel(client.pool.ctx)
	c := &Consumer{
		queue: q, options: options, id: rand.Text(), abort: abort,
		attached: make(chan struct{}), done: make(chan struct{}), wake: make(chan struct{}, 1),
		held: map[uint64]*Message{}, sent: map[uint64][]*settlement{},
	}
	client.consumers[c] = struct{}{}
	go func() {
		defer abort()
		c.end(c.stayAttached(ctx, waitForCluster))
		client.mu.Lock()
		defer client.mu.Unlock()
		delete(client.consumers, c)
	}()
	return c, nil
}

// Next waits for a message. It returns the context's error if ctx ends first, and the consumer remains usable. Any other
// error is final, such as [ErrClosed], or [ErrNotFound] if the queue was deleted.
func (c *Consumer) Next(ctx context.Context) (*Message, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	waiter := make(chan *Message, 1)
	c.mu.Lock()
	c.waiters = append(c.waiters, waiter)
	c.dispatch()
	c.mu.Unlock()
	var m *Message
	select {
	case m = <-waiter:
	case <-ctx.Done():
		c.mu.Lock()
		i := slices.Index(c.waiters, waiter)
		if i >= 0 {
			c.waiters = slices.Delete(c.waiters, i, i+1)
			c.dispatch()
		}
		c.mu.Unlock()
		if i >= 0 {
			return nil, ctx.Err()
		}
		m = <-waiter
	}
	if m != nil {
		return m, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return nil, cmp.Or[error](c.err, newError(ErrClosed, "the consumer is closed"))
}

// Messages returns an iterator over the results of [Consumer.Next]. It ends after yielding an error, or without an error
// when the consumer is closed.
func (c *Consumer) Messages(ctx context.Context) iter.Seq2[*Message, error] {
	return func(yield func(*Message, error) bool) {
		for {
			m, err := c.Next(ctx)
			if errors.Is(err, ErrClosed) || !yield(m, err) || err != nil {
				return
			}
		}
	}
}

// Close waits for pending settlements, and requeues all other messages without counting an attempt.
//
// It returns [ErrOutcomeUnknown] if the server does not confirm this within [Config.Timeout]. Unsettled messages are then
// redelivered when the session times out.
func (c *Consumer) Close() error {
	c.stop()
	c.mu.Lock()
	c.closing = true
	c.mu.Unlock()
	c.notify()
	select {
	case <-c.done:
		return c.closeErr
	case <-time.After(c.queue.client.pool.timeout):
		c.abort()
		<-c.done
		return newError(ErrOutcomeUnknown, "the server did not confirm closing the consumer of queue %q", c.queue.name)
	}
}

// stop ends deliveries and requeues the buffer. Messages that callers have taken can still be settled.
func (c *Consumer) stop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stopped = true
	c.dispatch()
	c.notify()
}

func (c *Consumer) end(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.err = cmp.Or[error](err, newError(ErrClosed, "the consumer is closed"))
	if c.closing && len(c.held) > 0 && err != nil && !errors.Is(err, ErrNotFound) && !errors.Is(err, ErrDisplaced) {
		c.closeErr = newError(ErrOutcomeUnknown, "could not close the consumer of queue %q: %v", c.queue.name, err).because(err)
	}
	c.resendSettlements()
	for _, s := range c.unsent {
		c.finish(s, c.endedError(s.message))
	}
	for _, m := range c.held {
		c.drop(m, "its consumer has ended")
	}
	c.stopped, c.unsent = true, nil
	c.dispatch()
	close(c.done)
}

func (c *Consumer) notify() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// dispatch hands buffered messages to waiting callers. It requires c.mu, and must follow every change to either.
func (c *Consumer) dispatch() {
	if c.stopped {
		c.requeueBuffer()
		for _, waiter := range c.waiters {
			close(waiter)
		}
		c.waiters = nil
		return
	}
	if count := min(len(c.buffer), len(c.waiters)); count > 0 && time.Now().Before(c.validUntil) {
		for i, m := range c.buffer[:count] {
			c.started = max(c.started, m.lease.token)
			c.waiters[i] <- m
		}
		clear(c.buffer[:count])
		c.buffer, c.waiters = c.buffer[count:], c.waiters[count:]
	}
	if !c.flow.onDemand {
		return
	}
	c.notify()
	if c.unclaimed != nil && len(c.waiters) > 0 {
		c.unclaimed.Stop()
		c.unclaimed = nil
	}
	if c.unclaimed == nil && len(c.waiters) == 0 && len(c.buffer)+c.flow.demand > 0 {
		c.unclaimed = time.AfterFunc(unclaimedTimeout, c.returnUnclaimed)
	}
}

func (c *Consumer) returnUnclaimed() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unclaimed = nil
	if c.flow.onDemand && len(c.waiters) == 0 {
		c.requeueBuffer()
		c.flow.idle = c.flow.demand > 0
		c.notify()
	}
}

// requeueBuffer requires c.mu.
func (c *Consumer) requeueBuffer() {
	for _, m := range c.buffer {
		c.enqueue(m, requeue)
	}
	c.buffer = nil
}

// drop forgets a message whose lease has ended, and cancels its handler. It requires c.mu.
func (c *Consumer) drop(m *Message, reason string) {
	delete(c.held, m.lease.sequence)
	if i := slices.Index(c.buffer, m); i >= 0 {
		c.buffer = slices.Delete(c.buffer, i, i+1)
	}
	// A pending settlement or transaction may be the reason why the lease ended.
	if m.pending == nil && m.transactions.Load() == 0 {
		m.revoke(newError(ErrLeaseLost, "message %d was cancelled: %s", m.lease.sequence, reason))
	}
}
