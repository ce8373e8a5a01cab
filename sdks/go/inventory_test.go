package dwell_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"dwell.example/dwell"
)

func TestGetAndBrowseCoverSeveralPages(t *testing.T) {
	ctx, _, jobs := setup(t)
	must(jobs.PublishAll(ctx, slices.Repeat([]dwell.Outgoing{{Options: []dwell.PublishOption{dwell.ID("a")}}}, 1100)))
	must(jobs.Publish(ctx, []byte("later"), dwell.Delay(time.Hour)))
	equal(t, len(must(jobs.Get(ctx, dwell.ID("a")))), 1100)
	_, err := jobs.Get(ctx, dwell.ID("b"))
	wantError(t, err, dwell.ErrNotFound, "")

	counts := map[dwell.State]int{}
	for m, err := range jobs.Browse(ctx, nil) {
		counts[must(m, err).State]++
	}
	equal(t, counts[dwell.StateScheduled], 1)
	equal(t, counts[dwell.StateReady], 1100)
	for m, err := range jobs.Browse(ctx, &dwell.BrowseOptions{WithBodies: true}) {
		equal(t, string(must(m, err).Body), "later")
		break
	}
}

func TestBulkOperationsChangeOnlyMatchingMessages(t *testing.T) {
	ctx, server, jobs := setup(t, dwell.DeadLetter("dead"))
	dead := server.Client.Queue("dead")
	check(t, dead.Declare(ctx))
	must(jobs.Publish(ctx, nil))
	must(jobs.Publish(ctx, nil, dwell.Priority(5)))
	_, err := jobs.RecallMatching(ctx, dwell.Selection{Filter: dwell.Filter{State: "redy", PriorityMin: 1}})
	wantError(t, err, dwell.ErrInvalidArgument, "State")

	low := dwell.Selection{Filter: dwell.Filter{PriorityMax: new(uint8(0))}}
	equal(t, must(jobs.RescheduleMatching(ctx, low, dwell.Delay(time.Hour))).Mutated, 1)
	later := dwell.Selection{Filter: dwell.Filter{DueFrom: server.Now().Add(time.Minute)}}
	equal(t, must(jobs.ExpireMatching(ctx, later)).Mutated, 1)
	equal(t, must(dead.Redrive(ctx, dwell.Selection{All: true}, "")).Mutated, 1)
	equal(t, must(jobs.Describe(ctx)).Ready, 2)
}

func TestCancelledBulkOperationReportsItsProgress(t *testing.T) {
	ctx, _, jobs := setup(t)
	must(jobs.PublishAll(ctx, make([]dwell.Outgoing, 5000)))
	recalling, cancel := context.WithCancel(ctx)
	defer cancel()
	progress, err := jobs.RecallMatching(recalling, dwell.Selection{All: true, OnProgress: func(dwell.Progress) { cancel() }})
	// The server may finish before the cancellation takes effect.
	if progress.Mutated < 5000 {
		wantError(t, err, dwell.ErrOutcomeUnknown, "")
	}
	equal(t, progress.Examined > 0, true)
}

func TestPausedScheduleDoesNotFire(t *testing.T) {
	ctx, server, jobs := setup(t)
	hourly := server.Client.Schedule("hourly")
	check(t, hourly.Declare(ctx, dwell.ScheduleDefinition{Every: time.Hour, StartAt: server.Now().Add(time.Minute), Queue: "jobs"}))
	check(t, hourly.Pause(ctx))
	server.Advance(3 * time.Hour)
	check(t, hourly.Resume(ctx))
	server.Advance(time.Hour)
	equal(t, must(jobs.Describe(ctx)).Ready, 1)
}
