package dwell

import (
	"context"
	"time"

	pb "dwell.example/dwell/dwellv1"
)

// receiveGrace is how long a cancelled Receive keeps listening for a message that is already in transit.
const receiveGrace = 250 * time.Millisecond

// Receive leases one message, waiting up to wait (at most 60 seconds). It returns nil and no error if none is ready.
// If ctx ends first, it returns the context's error and requeues a message that is already in transit.
//
// The message is redelivered unless it is settled within the queue's [LeaseTimeout]. Long-running programs should use
// [Queue.Work] or [Queue.Consume] instead.
func (q *Queue) Receive(ctx context.Context, wait time.Duration) (*Message, error) {
	if wait < 0 || wait > time.Minute {
		return nil, newError(ErrInvalidArgument, "wait must be between 0 and 1m (got %v); use Consume to wait longer", wait)
	}
	if err := contextError(ctx); err != nil {
		return nil, err
	}
	c := q.client
	detached, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var message *Message
	done := make(chan error, 1)
	go func() {
		defer cancel()
		conn := c.caller(idempotent)
		conn.longPoll = wait
		response, err := pb.NewMessagesClient(conn).Receive(detached,
			&pb.ReceiveRequest{Queue: q.name, MessagesMax: 1, WaitMs: millis(wait)})
		for _, delivery := range response.GetDeliveries() {
			message = newMessage(q, nil, delivery)
		}
		done <- err
	}()
	select {
	case err := <-done:
		return message, err
	case <-ctx.Done():
	}
	time.AfterFunc(receiveGrace, cancel)
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closed {
		c.receives.Go(func() {
			if <-done; message != nil {
				// If this fails, the lease timeout returns the message.
				_ = message.Requeue(context.WithoutCancel(ctx))
			}
		})
	}
	return nil, contextError(ctx)
}

func (m *Message) settleUnary(ctx context.Context, a action) error {
	conn := m.queue.client.caller(deletes)
	conn.repeated = new(bool)
	leases := []*pb.Lease{m.lease.proto()}
	var response interface{ GetLost() []*pb.Lease }
	var err error
	if a.ack {
		response, err = pb.NewMessagesClient(conn).Ack(ctx, &pb.AckRequest{Queue: m.queue.name, Leases: leases})
	} else {
		response, err = pb.NewMessagesClient(conn).Nack(ctx, &pb.NackRequest{
			Queue: m.queue.name, Leases: leases,
			DelayMs: a.delayMillis(), Reject: a.reject, SkipAttemptCount: a.uncounted,
			Error: a.error, StackTrace: a.stackTrace, Worker: a.worker,
		})
	}
	if *conn.repeated {
		m.uncertain.Store(true)
	}
	if err != nil {
		return err
	}
	if len(response.GetLost()) > 0 {
		return m.lost()
	}
	m.settled.Store(true)
	return nil
}
