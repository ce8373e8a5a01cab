package dwell_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"dwell.example/dwell"
)

func TestExchangeFollowsItsBindings(t *testing.T) {
	ctx, server, jobs := setup(t)
	events, inner := server.Client.Exchange("events"), server.Client.Exchange("inner")
	wantError(t, events.Declare(ctx, "topical", nil), dwell.ErrInvalidArgument, "Kind")
	wantError(t, events.Declare(ctx, dwell.ExchangeConsistentHash, &dwell.ExchangeOptions{HashProperty: "colour"}),
		dwell.ErrInvalidArgument, "HashProperty")
	check(t, events.Declare(ctx, dwell.ExchangeTopic, nil))
	check(t, inner.Declare(ctx, dwell.ExchangeFanout, nil))
	check(t, inner.Bind(ctx, dwell.Binding{Queue: "jobs"}))
	binding := dwell.Binding{ToExchange: "inner", RoutingKey: "sold.*"}
	check(t, events.Bind(ctx, binding))
	published := must(events.Publish(ctx, "sold.chair", nil))
	equal(t, must(jobs.Receive(ctx, 0)).Handle, published.Handle)

	wantError(t, events.Delete(ctx, dwell.IfUnused), dwell.ErrFailedPrecondition, "")
	check(t, events.Unbind(ctx, binding))
	_, err := events.Publish(ctx, "sold.chair", nil)
	wantError(t, err, dwell.ErrUnroutable, "")
	check(t, events.Delete(ctx, dwell.IfUnused))
}

func TestTransactionInHandlerFreesItsPrefetchSlot(t *testing.T) {
	ctx, server, jobs := setup(t)
	must(jobs.Publish(ctx, nil))
	working, stop := context.WithCancel(ctx)
	check(t, jobs.Work(working, func(ctx context.Context, m *dwell.Message) error {
		if len(m.Body) == 3 {
			stop()
			return nil
		}
		_, err := server.Client.Transact(ctx, dwell.Transaction{
			Acks: []*dwell.Message{m}, Messages: []dwell.Envelope{{Queue: "jobs", Body: append(m.Body, 'x')}},
		})
		return err
	}, &dwell.WorkerOptions{Prefetch: 1}))
	equal(t, must(jobs.Describe(ctx)).Details.Totals.Acknowledged, 4)
}

func TestRefusedTransactionMatchesItsCause(t *testing.T) {
	ctx, server, jobs := setup(t, dwell.MessagesMax(1))
	check(t, server.Client.Exchange("unbound").Declare(ctx, dwell.ExchangeFanout, nil))
	must(jobs.Publish(ctx, nil))
	acks := []*dwell.Message{must(jobs.Receive(ctx, 0))}
	transact := func(client *dwell.Client, messages ...dwell.Envelope) error {
		_, err := client.Transact(ctx, dwell.Transaction{Acks: acks, Messages: messages})
		return err
	}
	wantError(t, transact(server.Client, dwell.Envelope{Queue: "jobs"}, dwell.Envelope{Queue: "jobs"}), dwell.ErrQueueFull, "")
	wantError(t, transact(server.Client, dwell.Envelope{Exchange: "unbound"}), dwell.ErrUnroutable, "")
	wantError(t, transact(server.Namespace(t).Client), dwell.ErrInvalidArgument, "namespace")
	check(t, transact(server.Client))
	wantError(t, transact(server.Client), dwell.ErrLeaseLost, "")
}

func TestCallsRecoverFromDeletedReplyQueue(t *testing.T) {
	ctx, server, jobs := setup(t)
	var worker, callers sync.WaitGroup
	defer worker.Wait()
	working, stop := context.WithCancel(ctx)
	defer stop()
	worker.Go(func() {
		_ = jobs.Work(working, func(ctx context.Context, m *dwell.Message) error {
			if m.ID == "delete" {
				_, err := server.Client.Queue(m.ReplyTo).Delete(ctx)
				return err
			}
			return m.Reply(ctx, m.Body)
		}, nil)
	})
	_, err := jobs.Call(ctx, nil, time.Hour, dwell.ID("delete"))
	wantError(t, err, dwell.ErrNoReply, "reply queue")
	replies := make([]byte, 4)
	for i := range replies {
		callers.Go(func() { replies[i] = must(jobs.Call(ctx, fmt.Append(nil, i), time.Hour)).Body[0] })
	}
	callers.Wait()
	equal(t, string(replies), "0123")
}
