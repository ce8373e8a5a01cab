package main

import (
	"context"
	"fmt"

	"dwell.example/dwell"
)

func (r *runner) exchange(ctx context.Context, e *dwell.Exchange, method, as string, a arguments) (any, error) {
	switch method {
	case "declare":
		return nil, e.Declare(ctx, take[dwell.ExchangeKind](a, "kind"), nil)
	case "bind":
		return nil, e.Bind(ctx, dwell.Binding{Queue: a.text("queue"), RoutingKey: a.text("routing_key")})
	case "publish":
		p, err := e.Publish(ctx, a.text("routing_key"), decodeBody(a.text("body")), a.publishOptions()...)
		return r.published(p, as), err
	}
	return nil, unsupported(method)
}

func (r *runner) transaction(ctx context.Context, client *dwell.Client, a arguments) (any, error) {
	var t dwell.Transaction
	for _, name := range take[[]string](a, "acks") {
		t.Acks = append(t.Acks, load[*dwell.Message](&r.named, name))
	}
	for _, m := range take[[]arguments](a, "messages") {
		t.Messages = append(t.Messages, dwell.Envelope{Queue: m.text("queue"), Body: decodeBody(m.text("body")), Options: m.publishOptions()})
		for name := range m {
			return nil, fmt.Errorf("unknown argument %q", name)
		}
	}
	results, err := client.Transact(ctx, t)
	return len(results), err
}

func (r *runner) published(p dwell.Published, as string) object {
	r.named.Store(as, p.Handle)
	queues := []string{p.Handle.Queue}
	for _, handle := range p.Additional {
		queues = append(queues, handle.Queue)
	}
	answer := object{"queues": queues, "duplicate": p.Duplicate, "original_state": p.OriginalState, "capped": false}
	answer["due_at"] = optionalMillis(p.DueAt)
	if p.Conflict != nil {
		answer["conflict"], answer["capped"] = p.Conflict.Outcome, p.Conflict.Capped
	}
	return answer
}
