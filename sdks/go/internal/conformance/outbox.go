package main

import (
	"context"
	"encoding/json"
	"fmt"

	"dwell.example/dwell"
)

func outbox(ctx context.Context, method string, a arguments) (any, error) {
	if a["revoke"] != nil || a["mandatory"] != nil {
		clear(a)
		return nil, &dwell.Error{Kind: dwell.ErrInvalidArgument, Message: "the outbox's methods cannot take this option"}
	}

	var executed []object
	execute := func(_ context.Context, sql string, args ...any) (struct{}, error) {
		executed = append(executed, object{"sql": sql, "row": json.RawMessage(args[0].(string))})
		return struct{}{}, nil
	}
	var options []dwell.OutboxOption
	option(&options, a, "schema", dwell.OutboxSchema)

	err := writeRow(ctx, dwell.NewOutbox(execute, options...), method, a)
	switch {
	case err == nil && len(executed) == 1:
		return executed[0], nil
	case err != nil && len(executed) == 0:
		return nil, err
	}
	return nil, fmt.Errorf("the call ran %d statements and returned the error %v", len(executed), err)
}

func writeRow(ctx context.Context, o *dwell.Outbox, method string, a arguments) error {
	q := o.Queue(a.text("queue"))
	switch {
	case method == "recall":
		return q.Recall(ctx, take[dwell.ID](a, "id"))
	case method == "reschedule":
		return q.Reschedule(ctx, take[dwell.ID](a, "id"), a.dueTime())
	case method != "publish":
		return unsupported(method)
	case a["exchange"] != nil:
		return o.Exchange(a.text("exchange")).Publish(ctx, a.text("routing_key"), decodeBody(a.text("body")), a.publishOptions()...)
	case a["kind"] != nil:
		return q.PublishJob(ctx, a.job(), a.publishOptions()...)
	}
	return q.Publish(ctx, decodeBody(a.text("body")), a.publishOptions()...)
}
