package dwell

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	pb "dwell.example/dwell/dwellv1"
)

// Each destination has one request in flight while the next batch accumulates. This preserves the order and lets batches grow
// with the load. The backlog is bounded because every publisher waits for its messages.

const (
	batchMessagesMax = 1000
	batchBytesMax    = 1 << 20 // A larger message is sent alone.
)

// destination is the queue or the exchange that all messages of a batch are published to.
type destination struct{ queue, exchange string }

// outgoing is a message whose publisher is waiting. Client.mu guards batch, and the result until done is closed.
type outgoing struct {
	message  *pb.PublishMessage
	size     int
	deadline time.Time
	batch    *batch // nil while unsent

	done      chan struct{}
	finished  bool
	published Published
	err       error
}

// batch is the cancellation state of a request in flight.
type batch struct {
	waiting int
	cancel  context.CancelCauseFunc
}

func newOutgoing(m *pb.PublishMessage) *outgoing {
	return &outgoing{message: m, size: proto.Size(m), done: make(chan struct{})}
}

// finish requires Client.mu. Only the first result counts.
func (o *outgoing) finish(published Published, err error) {
	if !o.finished {
		o.finished, o.published, o.err = true, published, err
		if o.batch != nil {
			o.batch.waiting--
		}
		close(o.done)
	}
}

// submit queues messages and returns once each has a result.
func (c *Client) submit(ctx context.Context, to destination, messages []*outgoing) {
	deadline := time.Now().Add(c.pool.timeout)
	for _, out := range messages {
		out.deadline = deadline
	}
	if ctx.Err() == nil {
		c.mu.Lock()
		lane, running := c.lanes[to]
		c.lanes[to] = append(lane, messages...)
		c.mu.Unlock()
		if !running {
			go c.sendBatches(to)
		}
	}
	for i, out := range messages {
		select {
		case <-out.done:
		case <-ctx.Done():
			c.abandon(to, messages[i:], contextError(ctx))
			for _, rest := range messages[i:] {
				<-rest.done
			}
			return
		}
	}
}

// abandon makes messages finish promptly because their publisher's context has ended.
func (c *Client) abandon(to destination, messages []*outgoing, cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	own := map[*batch]int{}
	for _, out := range messages {
		if !out.finished {
			own[out.batch]++
		}
	}
	for b, count := range own {
		if b != nil && b.waiting == count {
			// Nobody else waits for this request. Cancelling it reveals whether it was ever sent.
			b.cancel(cause)
			delete(own, b)
		}
	}
	for _, out := range messages {
		if out.batch == nil {
			out.finish(Published{}, newError(ErrUnavailable, "the message was not sent: %v", cause).because(cause))
		} else if own[out.batch] > 0 {
			out.finish(Published{}, newError(ErrOutcomeUnknown, "the message may be stored: %v", cause).because(cause))
		}
	}
	if lane, running := c.lanes[to]; running {
		c.lanes[to] = slices.DeleteFunc(lane, func(out *outgoing) bool { return out.finished })
	}
}

func (c *Client) sendBatches(to destination) {
	for {
		c.mu.Lock()
		lane := c.lanes[to]
		if len(lane) == 0 {
			delete(c.lanes, to)
			c.mu.Unlock()
			return
		}
		count, size := 1, lane[0].size
		for count < min(len(lane), batchMessagesMax) && size+lane[count].size <= batchBytesMax {
			count, size = count+1, size+lane[count].size
		}
		ctx, cancel := context.WithCancelCause(context.Background())
		messages, b := slices.Clone(lane[:count]), &batch{waiting: count, cancel: cancel}
		for _, out := range messages {
			out.batch = b
		}
		c.lanes[to] = slices.Delete(lane, 0, count)
		c.mu.Unlock()
		c.store(ctx, messages)
		cancel(nil)
	}
}

func (c *Client) store(ctx context.Context, messages []*outgoing) {
	request := &pb.PublishRequest{Messages: make([]*pb.PublishMessage, len(messages))}
	for i, out := range messages {
		request.Messages[i] = out.message
	}
	conn := c.caller(idempotent)
	conn.deadline = messages[len(messages)-1].deadline
	response, err := sequenced(c, func(producer *pb.ProducerSequence) (*pb.PublishResponse, error) {
		if err := c.fence.wait(ctx, conn.deadline); err != nil {
			return nil, err
		}
		request.Producer = producer
		return pb.NewMessagesClient(conn).Publish(ctx, request)
	})
	if len(messages) > 1 && concernsOneMessage(err) {
		// Nothing was stored. Splitting the batch isolates the message that is at fault.
		c.store(ctx, messages[:len(messages)/2])
		c.store(ctx, messages[len(messages)/2:])
		return
	}
	if err == nil && len(response.Results) != len(messages) {
		err = newError(ErrOutcomeUnknown, "the server sent %d results for %d messages", len(response.Results), len(messages))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, out := range messages {
		if err != nil {
			out.finish(Published{}, err)
		} else {
			out.finish(publishedFrom(response.Results[i]))
		}
	}
}

// concernsOneMessage reports whether a batch may have been refused because of only one of its messages.
func concernsOneMessage(err error) bool {
	if refusal, ok := errors.AsType[*Error](err); ok && refusal.Reason == "CALENDAR_NOT_FOUND" {
		return errors.Is(err, ErrNotFound)
	}
	return errors.Is(err, ErrInvalidArgument) || errors.Is(err, ErrFailedPrecondition)
}
