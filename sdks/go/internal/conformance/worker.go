package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"dwell.example/dwell"
)

type welcome struct {
	To string `json:"to"`
}

func (welcome) Kind() string { return "welcome" }

type invoice struct {
	Order int `json:"order"`
}

func (invoice) Kind() string { return "invoice" }

func (a arguments) job() dwell.Job {
	switch kind := a.text("kind"); kind {
	case "welcome":
		return take[welcome](a, "data")
	case "invoice":
		return take[invoice](a, "data")
	default:
		panic(fmt.Sprintf("unknown kind %q", kind))
	}
}

// RuntimeError is the error type that the scenarios expect from a failing handler.
type RuntimeError string

func (e RuntimeError) Error() string { return string(e) }

func (r *runner) worker(ctx context.Context, client *dwell.Client, name, method string, a arguments) (any, error) {
	if method == "stop" {
		load[context.CancelFunc](&r.named, name)()
		return nil, nil
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	r.named.Store(name, stop)

	q := client.Queue(a.text("queue"))
	calls := callLog{}
	handler := followVerdicts(q, take[map[string]arguments](a, "verdicts"))
	if kinds := take[[]string](a, "kinds"); kinds != nil {
		handler = calls.router(kinds).Dispatch
	}

	options := &dwell.WorkerOptions{Name: name}
	for _, name := range take[[]string](a, "middleware") {
		options.Middleware = append(options.Middleware, calls.middleware(name))
	}

	err := q.Work(ctx, handler, options)
	return object{"calls": calls}, err
}

// callLog records the calls of one worker, which runs one handler at a time.
type callLog []string

func (c *callLog) add(event string, subject any) {
	*c = append(*c, fmt.Sprintf("%s %v", event, subject))
}

func (c *callLog) router(kinds []string) *dwell.Router {
	var router dwell.Router
	if slices.Contains(kinds, "welcome") {
		dwell.Register(&router, func(_ context.Context, _ *dwell.Message, job welcome) error {
			c.add("welcome", job.To)
			return nil
		})
	}
	if slices.Contains(kinds, "invoice") {
		dwell.Register(&router, func(_ context.Context, _ *dwell.Message, job invoice) error {
			c.add("invoice", job.Order)
			return nil
		})
	}
	return &router
}

func (c *callLog) middleware(name string) dwell.Middleware {
	return func(next dwell.Handler) dwell.Handler {
		return func(ctx context.Context, m *dwell.Message) error {
			c.add("enter", name)
			if err := next(ctx, m); err != nil {
				c.add("fail", name)
				return err
			}
			c.add("leave", name)
			return nil
		}
	}
}

func followVerdicts(q *dwell.Queue, verdicts map[string]arguments) dwell.Handler {
	return func(ctx context.Context, m *dwell.Message) error {
		switch v := maps.Clone(verdicts[string(m.Body)]); {
		case v["fail"] != nil:
			return RuntimeError(v.text("fail"))
		case v["reject"] != nil:
			return dwell.Reject(errors.New(v.text("reject")))
		case string(v["retry"]) == "null":
			return errors.New("retry")
		case v["retry"] != nil:
			return dwell.RetryAfter(v.duration("retry"), nil)
		case v["snooze"] != nil:
			return dwell.Snooze(v.duration("snooze"))
		case v["until_requeued"] != nil:
			for count := take[uint64](v, "until_requeued"); ; {
				if info, err := q.Describe(ctx); err != nil || info.Details.Totals.Requeued >= count {
					return err
				}
			}
		}
		return nil
	}
}
