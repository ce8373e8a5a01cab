package dwell

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "dwell.example/dwell/dwellv1"
)

// settlement is an ack or nack that awaits the server's confirmation. There is at most one per leased message.
type settlement struct {
	message *Message
	action  action
	onError func(error) // optional; runs in its own goroutine
	done    chan struct{}
	err     error
}

func (c *Consumer) settle(ctx context.Context, m *Message, a action) error {
	s, err := c.startSettlement(m, a, nil)
	if err != nil {
		return err
	}
	select {
	case <-s.done:
		return s.err
	case <-ctx.Done():
	case <-time.After(c.queue.client.pool.timeout):
	}
	return newError(ErrOutcomeUnknown, "no response yet for message %d; the consumer keeps trying to settle it",
		m.lease.sequence).because(contextError(ctx))
}

func (c *Consumer) startSettlement(m *Message, a action, onError func(error)) (*settlement, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case m.pending != nil && m.pending.action == a:
		return m.pending, nil
	case m.pending != nil:
		return nil, newError(ErrFailedPrecondition, "message %d is already being settled in another way", m.lease.sequence)
	case c.err != nil:
		return nil, c.endedError(m)
	case c.held[m.lease.sequence] != m:
		return nil, m.lost()
	}
	s := c.enqueue(m, a)
	s.onError = onError
	return s, nil
}

// endedError returns the error for settling m after the consumer has ended. It requires c.mu.
func (c *Consumer) endedError(m *Message) error {
	if m.uncertain.Load() || errors.Is(c.err, ErrClosed) {
		return m.lost()
	}
	return c.err
}

// enqueue requires c.mu.
func (c *Consumer) enqueue(m *Message, a action) *settlement {
	m.pending = &settlement{message: m, action: a, done: make(chan struct{})}
	c.unsent = append(c.unsent, m.pending)
	c.notify()
	return m.pending
}

// finish requires c.mu.
func (c *Consumer) finish(s *settlement, err error) {
	m := s.message
	m.pending, s.err = nil, err
	if err == nil {
		m.settled.Store(true)
	} else if s.onError != nil {
		go s.onError(err)
	}
	// After an invalid request, the message is still leased and can be settled again.
	if c.held[m.lease.sequence] == m && !errors.Is(err, ErrInvalidArgument) {
		delete(c.held, m.lease.sequence)
	}
	close(s.done)
}

// settlementRequests groups the unsent settlements by action, and records them as sent. It requires c.mu.
func (c *Consumer) settlementRequests() (requests []*pb.ConsumeRequest) {
	groups := map[action][]*settlement{}
	var order []action
	for _, s := range c.unsent {
		if groups[s.action] == nil {
			order = append(order, s.action)
		}
		groups[s.action] = append(groups[s.action], s)
	}
	c.unsent = nil
	for _, a := range order {
		for group := range slices.Chunk(groups[a], prefetchMax) {
			c.requestID++
			c.flow.window.onSettling(c.requestID, time.Now())
			c.sent[c.requestID] = group
			leases := make([]*pb.Lease, len(group))
			for i, s := range group {
				leases[i] = s.message.lease.proto()
			}
			request := &pb.ConsumeRequest{}
			if a.ack {
				request.Request = &pb.ConsumeRequest_Ack{Ack: &pb.SettleAck{RequestId: c.requestID, Leases: leases}}
			} else {
				request.Request = &pb.ConsumeRequest_Nack{Nack: &pb.SettleNack{
					RequestId: c.requestID, Leases: leases, DefaultBackoff: a.defaultBackoff,
					DelayMs: a.delayMillis(), Reject: a.reject, SkipAttemptCount: a.uncounted,
					Error: a.error, StackTrace: a.stackTrace, Worker: a.worker,
				}}
			}
			requests = append(requests, request)
		}
	}
	return requests
}

// onSettled returns a *failure if the request must be resent on a new stream. It requires c.mu.
func (c *Consumer) onSettled(settled *pb.Settled) error {
	c.flow.window.onSettled(settled.RequestId, time.Now())
	var refused error
	if settled.Refused != nil {
		s := status.New(codes.Code(settled.Refused.Code), settled.Refused.Message)
		if isTransient(s) || s.Code() == codes.ResourceExhausted {
			return &failure{reason: s.Message(), sent: true}
		}
		refused = streamedRejection(settled.Refused)
	}
	lost := map[lease]bool{}
	for _, l := range settled.Lost {
		lost[leaseFrom(l)] = true
	}
	for _, s := range c.sent[settled.RequestId] {
		if m := s.message; lost[m.lease] || refused != nil && m.uncertain.Load() && !errors.Is(refused, ErrInvalidArgument) {
			c.finish(s, m.lost())
		} else {
			c.finish(s, refused)
		}
	}
	delete(c.sent, settled.RequestId)
	if c.closing {
		c.notify()
	}
	return nil
}

// resendSettlements queues the unconfirmed settlements of a broken stream ahead of the others. It requires c.mu.
func (c *Consumer) resendSettlements() {
	var unconfirmed []*settlement
	for _, id := range slices.Sorted(maps.Keys(c.sent)) {
		unconfirmed = append(unconfirmed, c.sent[id]...)
	}
	for _, s := range unconfirmed {
		s.message.uncertain.Store(true)
	}
	c.unsent = append(unconfirmed, c.unsent...)
	clear(c.sent)
}
