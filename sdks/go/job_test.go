package dwell_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"dwell.example/dwell"
)

type welcome struct {
	To string `json:"to"`
}

func (welcome) Kind() string { return "welcome" }

func TestJobIsJSONWithKindHeader(t *testing.T) {
	ctx, _, jobs := setup(t)
	must(jobs.PublishJob(ctx, welcome{"ada"}, dwell.Headers(map[string]string{"tenant": "7"})))
	m := must(jobs.Receive(ctx, 0))
	equal(t, string(m.Body), `{"to":"ada"}`)
	equal(t, m.ContentType, "application/json")
	equal(t, m.Headers["kind"], "welcome")
	equal(t, m.Headers["tenant"], "7")
}

func TestRouterSelectsHandlerByKind(t *testing.T) {
	var router dwell.Router
	var got string
	dwell.Register(&router, func(_ context.Context, _ *dwell.Message, job *welcome) error { got = job.To; return nil })
	raw := func(_ context.Context, m *dwell.Message) error { got = string(m.Body); return nil }
	router.Handle("", raw)
	dispatch := func(kind, body string) error {
		return router.Dispatch(t.Context(), &dwell.Message{Headers: map[string]string{"kind": kind}, Body: []byte(body)})
	}
	check(t, dispatch("welcome", `{"to": "ada", "added_later": 1}`))
	equal(t, got, "ada")
	check(t, dispatch("", "plain"))
	equal(t, got, "plain")
	wantError(t, dispatch("farewell", "{}"), dwell.ErrUnknownKind, `"farewell"`)
	equal(t, strings.Contains(dispatch("welcome", `{"to": 1}`).Error(), "cannot decode"), true)
	equal(t, strings.Contains(dispatch("welcome", "null").Error(), "cannot decode"), true)

	defer func() { equal(t, recover(), `dwell: job kind "welcome" already has a handler`) }()
	router.Handle("welcome", raw)
}

func TestUnknownKindPassesMiddlewareAndIsRetried(t *testing.T) {
	ctx, server, jobs := setup(t)
	must(jobs.PublishJob(ctx, welcome{}, dwell.ID("a")))
	working, stop := context.WithCancel(ctx)
	defer stop()
	var calls string
	bracket := func(before, after string) dwell.Middleware {
		return func(next dwell.Handler) dwell.Handler {
			return func(ctx context.Context, m *dwell.Message) error {
				calls += before
				defer func() { calls += after; stop() }()
				return next(ctx, m)
			}
		}
	}
	options := &dwell.WorkerOptions{Middleware: []dwell.Middleware{bracket("(", ")"), bracket("[", "]")}}
	check(t, jobs.Work(working, new(dwell.Router).Dispatch, options))
	equal(t, calls, "([])")
	equal(t, must(jobs.Get(ctx, dwell.ID("a")))[0].DueAt, server.Now().Add(time.Second))
}

func TestNilJobIsInvalid(t *testing.T) {
	for _, job := range []dwell.Job{nil, (*welcome)(nil)} {
		_, err := dwell.EncodeJob(job)
		wantError(t, err, dwell.ErrInvalidArgument, "nil")
	}
}
