package dwell

import (
	"cmp"
	"context"
	"errors"
	"time"

	pb "dwell.example/dwell/dwellv1"
)

// Transaction is the set of changes that [Client.Transact] applies.
type Transaction struct {
	// Acks are the messages to acknowledge: at most 10,000, from at most 100 queues.
	Acks []*Message
	// Messages are the messages to publish, at most 1,000.
	Messages []Envelope
}

// Envelope is a message with its destination. Set either Queue, or Exchange and RoutingKey.
type Envelope struct {
	Queue                string
	Exchange, RoutingKey string
	Body                 []byte
	Options              []PublishOption
}

// Transact acknowledges and publishes messages atomically, and returns one result per published message. The client's
// retries apply it at most once. A worker does not settle a message that its handler has acknowledged this way.
//
// The transaction had no effect if the error matches [ErrLeaseLost], [ErrUnroutable], [ErrQueueFull], [ErrNotFound],
// [ErrInvalidArgument] or [ErrUnavailable]. After [ErrOutcomeUnknown], it may have been applied.
func (c *Client) Transact(ctx context.Context, t Transaction) ([]Published, error) {
	request, err := t.proto(ctx, c.pool.namespace)
	if err != nil || len(t.Acks)+len(t.Messages) == 0 {
		return nil, err
	}
	for _, m := range t.Acks {
		m.transactions.Add(1)
	}
	conn := c.caller(idempotent)
	conn.deadline = time.Now().Add(c.pool.timeout)
	response, err := sequenced(c, func(producer *pb.ProducerSequence) (*pb.TransactResponse, error) {
		if len(t.Messages) > 0 {
			if err := c.fence.wait(ctx, conn.deadline); err != nil {
				return nil, err
			}
		}
		request.Producer = producer
		return pb.NewMessagesClient(conn).Transact(ctx, request)
	})
	for _, m := range t.Acks {
		m.endTransaction(err)
	}
	if err != nil {
		return nil, err
	}
	results := make([]Published, len(response.Results))
	for i, result := range response.Results {
		if results[i], err = publishedFrom(result); err != nil {
			return nil, newError(ErrServer, "the transaction was applied without Messages[%d]: %v", i, err)
		}
	}
	return results, nil
}

func (t Transaction) proto(ctx context.Context, namespace string) (*pb.TransactRequest, error) {
	request, acks := &pb.TransactRequest{}, map[string]*pb.QueueLeases{}
	for i, m := range t.Acks {
		if m == nil || m.queue == nil || m.Handle.Namespace != namespace {
			return nil, newError(ErrInvalidArgument, "Acks[%d] was not delivered by a queue in namespace %q", i, namespace)
		}
		queue := m.queue.name
		if acks[queue] == nil {
			acks[queue] = &pb.QueueLeases{Queue: queue}
			request.Acks = append(request.Acks, acks[queue])
		}
		acks[queue].Leases = append(acks[queue].Leases, m.lease.proto())
	}
	for i, e := range t.Messages {
		if (e.Queue == "") == (e.Exchange == "" && e.RoutingKey == "") {
			return nil, newError(ErrInvalidArgument, "Messages[%d] must set either Queue, or Exchange and RoutingKey", i)
		}
		message, err := prepare(ctx, e.Exchange, cmp.Or(e.Queue, e.RoutingKey), e.Body, e.Options)
		if err != nil {
			return nil, err
		}
		message.Mandatory = true
		request.Messages = append(request.Messages, message)
	}
	return request, nil
}

// endTransaction records the result of a transaction that tried to acknowledge m.
func (m *Message) endTransaction(err error) {
	if err == nil {
		m.settled.Store(true)
	} else if errors.Is(err, ErrOutcomeUnknown) {
		m.uncertain.Store(true)
	}
	c := m.consumer
	if c != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		if held := c.held[m.lease.sequence] == m; held && err == nil {
			delete(c.held, m.lease.sequence)
		} else if !held && !m.settled.Load() {
			m.revoke(newError(ErrLeaseLost, "the lease of message %d has ended", m.lease.sequence))
		}
	}
	m.transactions.Add(-1)
}
