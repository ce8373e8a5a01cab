package dwell_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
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
	equal(t, must(dead.RetryMatching(ctx, dwell.Selection{All: true})).Mutated, 1)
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

func TestSearchAndBulkOperationsCoverAllQueues(t *testing.T) {
	ctx, server, jobs := setup(t)
	client, mails := server.Client, server.Client.Queue("mails")
	check(t, mails.Declare(ctx))
	must(jobs.Publish(ctx, make([]byte, 300), dwell.ID("42/a")))
	must(jobs.Publish(ctx, nil, dwell.ID("43/a")))
	must(mails.Publish(ctx, []byte("short"), dwell.ID("42/b"), dwell.Delay(time.Hour)))
	customer := dwell.Filter{IDPrefix: "42/"}
	found := must(client.Search(ctx, &dwell.SearchOptions{Filter: customer, Limit: 1}))
	equal(t, [3]int{len(found.Messages), found.Matched, found.Counts[dwell.StateScheduled]}, [3]int{1, 2, 1})
	equal(t, string(must(mails.Search(ctx, nil)).Messages[0].Body), "short")
	large := must(jobs.Search(ctx, &dwell.SearchOptions{Filter: customer})).Messages[0]
	equal(t, [2]int{len(large.Body), len(large.BodyPreview)}, [2]int{0, 256})

	selection := dwell.Selection{Filter: customer}
	_, err := client.Queue("").Search(ctx, nil)
	wantError(t, err, dwell.ErrInvalidArgument, "")
	_, err = client.Queue("").RecallMatching(ctx, selection)
	wantError(t, err, dwell.ErrInvalidArgument, "")
	equal(t, must(client.RescheduleMatching(ctx, selection, dwell.Delay(2*time.Hour))).Mutated, 2)
	equal(t, must(client.RecallMatching(ctx, selection)).Mutated, 2)
	equal(t, must(client.ExpireMatching(ctx, dwell.Selection{Filter: dwell.Filter{IDPrefix: "4"}})).Mutated, 1)
}

func TestErrorGroupLeadsToAttemptsAndARetry(t *testing.T) {
	ctx, server, jobs := setup(t, dwell.DeadLetter("dead"))
	client, dead := server.Client, server.Client.Queue("dead")
	check(t, dead.Declare(ctx))
	for _, id := range []dwell.ID{"1", "2"} {
		must(jobs.Publish(ctx, nil, id))
		check(t, must(jobs.Receive(ctx, 0)).Reject(ctx, fmt.Errorf("order %s declined", id)))
	}
	group := must(client.ErrorGroups(ctx, nil)).Groups[0]
	equal(t, group.Pattern, "order * declined")
	equal(t, group.Messages, 2)
	equal(t, len(must(jobs.ErrorGroups(ctx, nil)).Groups), 0)
	stages := must(dead.JobHistory(ctx, group.LatestHandle)).Stages
	failed := slices.IndexFunc(stages[0].Events, func(e dwell.Event) bool { return e.Kind == "failed" })
	equal(t, stages[0].Events[failed].Error, group.Latest.Error)
	equal(t, stages[1].LastFailure, group.Latest)
	equal(t, must(client.RetryMatching(ctx, dwell.Selection{Filter: dwell.Filter{ErrorGroup: group.Latest.ErrorGroup}})).Mutated, 2)
	equal(t, len(must(jobs.JobHistory(ctx, dwell.ID("1"))).Stages), 3)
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

func TestConcurrentRecallsKeepTheirOwnResults(t *testing.T) {
	ctx, server, jobs := setup(t)
	const count = 600
	var messages []dwell.Outgoing
	for i := range count {
		messages = append(messages, dwell.Outgoing{Options: []dwell.PublishOption{dwell.ID(fmt.Sprint(i))}})
	}
	must(jobs.PublishAll(ctx, messages))

	// The second round reuses the producers of the first.
	for _, recalled := range []dwell.Outcome{dwell.OutcomeDone, dwell.OutcomeRecalled} {
		results := make([]dwell.Mutation, count)
		errs := make([]error, count)
		var calls sync.WaitGroup
		for i := range count {
			id := dwell.ID(fmt.Sprint(i))
			calls.Go(func() {
				switch i % 100 {
				case 1:
					results[i], errs[i] = server.Client.Queue("missing").Recall(ctx, id)
				case 2:
					results[i], errs[i] = jobs.Recall(ctx, dwell.ID(fmt.Sprintf("%256d", i)))
				case 3:
					results[i], errs[i] = jobs.Reschedule(ctx, id, dwell.Delay(time.Hour))
				default:
					results[i], errs[i] = jobs.Recall(ctx, id)
				}
			})
		}
		calls.Wait()

		for i := range count {
			switch i % 100 {
			case 1:
				wantError(t, errs[i], dwell.ErrNotFound, "missing")
			case 2:
				wantError(t, errs[i], dwell.ErrInvalidArgument, "ID")
			case 3:
				equal(t, must(results[i], errs[i]).Outcome, dwell.OutcomeDone)
			default:
				equal(t, must(results[i], errs[i]).Outcome, recalled)
			}
		}
	}
}
