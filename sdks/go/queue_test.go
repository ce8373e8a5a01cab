package dwell_test

import (
	"strings"
	"testing"
	"time"

	"dwell.example/dwell"
)

func TestHighestDeclaredVersionApplies(t *testing.T) {
	ctx, _, jobs := setup(t, dwell.AttemptsMax(3))
	wantError(t, jobs.Declare(ctx, dwell.AttemptsMax(5)), dwell.ErrAlreadyExists,
		`AttemptsMax of queue "jobs" is 3, but the declaration has 5; to change it, declare with Version(1)`)
	check(t, jobs.Declare(ctx, dwell.AttemptsMax(5), dwell.Version(1)))
	check(t, jobs.Declare(ctx, dwell.AttemptsMax(3)))
	info := must(jobs.Describe(ctx))
	equal(t, info.Version, 1)
	equal(t, info.Details.Settings.AttemptsMax, 5)

	wantError(t, jobs.Declare(ctx, dwell.PriorityMax(3), dwell.Version(2)), dwell.ErrFailedPrecondition, "PriorityMax")
	wantError(t, jobs.Update(ctx, dwell.PriorityMax(3)), dwell.ErrFailedPrecondition, "PriorityMax")
	wantError(t, jobs.Update(ctx, dwell.Version(2)), dwell.ErrInvalidArgument, "Version")
}

func TestDescribeReportsTheStatusAndItsCause(t *testing.T) {
	ctx, _, jobs := setup(t)
	info := must(jobs.Describe(ctx))
	equal(t, info.Status, "healthy")
	equal(t, info.Cause, "")

	check(t, jobs.Update(ctx, dwell.Paused(true)))
	must(jobs.Publish(ctx, nil))
	info = must(jobs.Describe(ctx))
	equal(t, info.Status, "paused")
	equal(t, info.Cause, "paused")
	equal(t, strings.Contains(info.Explanation, "paused"), true)
}

func TestPushIsSignedByDefaultAndHidesCredentials(t *testing.T) {
	push := dwell.PushSettings{URL: "http://127.0.0.1/?private", Headers: map[string]string{"Key": "private"}}
	ctx, _, hooks := setup(t)
	check(t, hooks.Update(ctx, dwell.Push(push)))
	equal(t, strings.HasPrefix(hooks.PushSecret(), "whsec_"), true)
	stored := must(hooks.Describe(ctx)).Details.Settings.Push
	equal(t, len(stored.Headers), 1)
	equal(t, strings.Contains(push.String()+stored.String(), "private"), false)
}

func TestPushIsSetAndRemoved(t *testing.T) {
	push := dwell.PushSettings{URL: "http://127.0.0.1/hooks", Timeout: time.Second, Secret: "whsec_" + strings.Repeat("A", 32)}
	ctx, _, hooks := setup(t, dwell.Push(push))
	details := must(hooks.Describe(ctx)).Details
	equal(t, details.Settings.Push.TimeoutMs, 1000)
	equal(t, details.PushSigned, true)
	check(t, hooks.Update(ctx, dwell.Push(dwell.PushSettings{})))
	equal(t, must(hooks.Describe(ctx)).Details.Settings.Push, nil)
}
