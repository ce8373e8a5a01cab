package main

import (
	"context"

	"dwell.example/dwell"
)

func (r *runner) inventory(ctx context.Context, q *dwell.Queue, method string, a arguments) (any, error) {
	switch method {
	case "get":
		messages, err := q.Get(ctx, r.target(a))
		return stored(messages), err
	case "browse":
		var messages []dwell.StoredMessage
		for m, err := range q.Browse(ctx, &dwell.BrowseOptions{WithBodies: take[bool](a, "with_bodies")}) {
			if err != nil {
				return nil, err
			}
			messages = append(messages, m)
		}
		return stored(messages), nil
	case "recall_matching":
		return progress(q.RecallMatching(ctx, a.selection()))
	case "expire_matching":
		return progress(q.ExpireMatching(ctx, a.selection()))
	case "retry_matching":
		return progress(q.RetryMatching(ctx, a.selection()))
	case "move_matching":
		return progress(q.MoveMatching(ctx, a.selection(), a.text("to_queue")))
	case "expire":
		return mutation(q.Expire(ctx, r.target(a), revoke(a)...))
	case "recall":
		return mutation(q.Recall(ctx, r.target(a), revoke(a)...))
	case "reschedule":
		return mutation(q.Reschedule(ctx, r.target(a), a.dueTime(), revoke(a)...))
	case "retry":
		return mutation(q.Retry(ctx, r.target(a)))
	case "history":
		history, err := q.History(ctx, r.target(a))
		events := []object{}
		for _, e := range history.Events {
			events = append(events, object{
				"kind": e.Kind, "attempt": e.Attempt, "disposition": e.Disposition,
				"error": e.Error, "stack_trace": e.StackTrace, "worker": e.Worker,
			})
		}
		return object{"events": events, "enabled": history.Enabled, "complete": history.Complete}, err
	case "forecast":
		forecast, err := q.Forecast(ctx, a.duration("within"))
		return object{"due": forecast.Due}, err
	}
	return nil, unsupported(method)
}

func (r *runner) target(a arguments) dwell.Target {
	name := a.text("message")
	if name == "" {
		return dwell.ID(a.text("id"))
	}
	if m, ok := load[any](&r.named, name).(*dwell.Message); ok {
		return m.Handle
	}
	return load[dwell.Handle](&r.named, name)
}

func revoke(a arguments) []dwell.MutationOption {
	if take[bool](a, "revoke") {
		return []dwell.MutationOption{dwell.Revoke()}
	}
	return nil
}

func mutation(m dwell.Mutation, err error) (any, error) {
	var outcomes []dwell.Outcome
	var holdingQueues []string
	for _, one := range m.Messages {
		outcomes = append(outcomes, one.Outcome)
		holdingQueues = append(holdingQueues, one.HoldingQueue)
	}
	return object{"outcome": m.Outcome, "outcomes": outcomes, "holding_queues": holdingQueues, "due_at": optionalMillis(m.DueAt)}, err
}

func (a arguments) selection() dwell.Selection {
	return dwell.Selection{
		Filter: a.filter(),
		All:    take[bool](a, "all"), DryRun: take[bool](a, "dry_run"),
	}
}

func (a arguments) filter() dwell.Filter {
	return dwell.Filter{Headers: take[map[string]string](a, "headers"), State: dwell.State(a.text("state"))}
}

func (a arguments) searchOptions() *dwell.SearchOptions {
	return &dwell.SearchOptions{Filter: a.filter(), Limit: take[uint32](a, "limit")}
}

func searchResult(r dwell.SearchResult, err error) (any, error) {
	return object{"matched": r.Matched, "counts": r.Counts, "queues_denied": r.QueuesDenied, "messages": stored(r.Messages)}, err
}

func progress(p dwell.Progress, err error) (any, error) {
	return object{
		"complete": p.Complete, "matched": p.Matched, "mutated": p.Mutated, "revoked": p.Revoked,
		"retries_cancelled": p.RetriesCancelled, "failed_removed": p.FailedRemoved, "skipped": p.Skipped, "leased": p.Leased,
		"held": p.Held, "holding_queues": p.HoldingQueues, "failed": p.Failed, "expired": p.Expired,
		"queue_missing": p.QueueMissing, "queue_full": p.QueueFull, "superseded": p.Superseded,
	}, err
}

func stored(messages []dwell.StoredMessage) []object {
	answer := []object{}
	for _, m := range messages {
		answer = append(answer, object{
			"body": encodeBody(m.Body), "id": m.ID, "state": m.State, "attempt": m.Attempt, "due_at": m.DueAt.UnixMilli(),
		})
	}
	return answer
}
