package dwell

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"time"
)

// Call publishes a request and returns the reply that a consumer sends with [Message.Reply]. The reply needs no
// acknowledgement. The timeout, from 1 ms to 10 years, starts once the request is stored, and is also its default [TTL].
//
// It returns the errors of [Queue.Publish], or [ErrNoReply] if the timeout passes or ctx ends while it waits. The first
// call declares a temporary queue whose name starts with "replies-", which the user must be allowed to configure and read.
func (q *Queue) Call(ctx context.Context, body []byte, timeout time.Duration, opts ...PublishOption) (*Message, error) {
	if timeout <= 0 {
		return nil, newError(ErrInvalidArgument, "timeout must be positive (got %v)", timeout)
	}
	replies, err := q.client.replyQueue(ctx)
	if err != nil {
		return nil, err
	}
	id, reply := rand.Text(), make(chan *Message, 1)
	replies.waiting.Store(id, reply)
	defer replies.waiting.Delete(id)
	opts = slices.Concat([]PublishOption{TTL(timeout)}, opts, []PublishOption{ReplyTo(replies.queue.name), CorrelationID(id)})
	if _, err := q.Publish(ctx, body, opts...); err != nil {
		return nil, err
	}
	select {
	case m := <-reply:
		return m, nil
	case <-time.After(timeout):
		return nil, newError(ErrNoReply, "queue %q did not reply within %v", q.name, timeout)
	case <-replies.done:
		return nil, newError(ErrNoReply, "the consumer of the reply queue has ended: %v", replies.err)
	case <-ctx.Done():
		err := contextError(ctx)
		return nil, newError(ErrNoReply, "queue %q has not replied: %v", q.name, err).because(err)
	}
}

// Reply answers a request from [Queue.Call] without settling it. It returns [ErrInvalidArgument] if the message has no
// ReplyTo, and [ErrNotFound] if the caller's reply queue no longer exists.
func (m *Message) Reply(ctx context.Context, body []byte, opts ...PublishOption) error {
	if m.ReplyTo == "" || m.queue == nil {
		return newError(ErrInvalidArgument, "only a delivered message with ReplyTo can be answered; publish it with Call")
	}
	_, err := m.queue.client.Queue(m.ReplyTo).Publish(ctx, body, append([]PublishOption{CorrelationID(m.CorrelationID)}, opts...)...)
	return err
}

// replyQueue is the consumer that receives all replies for a client.
type replyQueue struct {
	*Consumer
	waiting sync.Map // correlation ID to chan *Message
}

// replyQueue returns the client's reply queue. It opens a new one if there is none, or if an outage has deleted it.
func (c *Client) replyQueue(ctx context.Context) (*replyQueue, error) {
	select {
	case c.repliesLock <- struct{}{}:
		defer func() { <-c.repliesLock }()
	case <-time.After(c.pool.timeout):
		return nil, newError(ErrUnavailable, "the reply queue was not ready within %v", c.pool.timeout)
	case <-ctx.Done():
		err := contextError(ctx)
		return nil, newError(ErrUnavailable, "the request was not sent: %v", err).because(err)
	}
	if c.replies != nil {
		select {
		case <-c.replies.done:
		default:
			return c.replies, nil
		}
	}
	q := c.Queue("replies-" + rand.Text())
	// The idle TTL removes the queue if no consumer ever attaches.
	if err := q.Declare(ctx, AutoDelete(true), IdleTTL(time.Hour), IdleDiscards(true)); err != nil {
		return nil, err
	}
	consumer, err := q.Consume(ctx, &ConsumerOptions{Prefetch: 1000, AlwaysPrefetch: true})
	if err != nil {
		return nil, err
	}
	c.replies = &replyQueue{Consumer: consumer}
	go c.replies.deliver()
	return c.replies, nil
}

func (r *replyQueue) deliver() {
	for m, err := range r.Messages(context.Background()) {
		if err != nil {
			return
		}
		// If this fails, the reply is redelivered and finds no caller.
		_, _ = r.startSettlement(m, action{ack: true}, nil)
		if reply, ok := r.waiting.LoadAndDelete(m.CorrelationID); ok {
			reply.(chan *Message) <- m
		}
	}
}
