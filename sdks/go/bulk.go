package dwell

import (
	"context"
	"time"

	pb "dwell.example/dwell/dwellv1"
)

// Selection is the scope of a bulk operation. Set either a condition in Filter, or All.
type Selection struct {
	Filter Filter
	// All selects all messages. An empty filter is an error, so that it cannot do so by accident.
	All bool
	// DryRun only counts the messages.
	DryRun bool
	// Revoke includes leased messages and cancels their handlers. A retry and a move do not support it.
	Revoke bool
	// ForgetHistory also deletes the history of the matching jobs. Only a recall supports it.
	ForgetHistory bool
	// OnProgress, if not nil, is called after each batch.
	OnProgress func(Progress)
}

func (s Selection) inQueue(name string) *pb.Selection {
	return &pb.Selection{
		Queue: name, Filter: s.Filter.proto(), All: s.All, Revoke: s.Revoke, DryRun: s.DryRun, ForgetHistory: s.ForgetHistory,
	}
}

func (s Selection) inAllQueues() *pb.Selection {
	selection := s.inQueue("")
	selection.AllQueues = true
	return selection
}

// Progress holds the cumulative message counts of a bulk operation.
type Progress struct {
	// Complete is true if the operation has finished, skipped no message or queue, and cannot have missed a match.
	Complete bool

	Examined  int
	Matched   int // changed or skipped; in a dry run, those that would be
	Mutated   int // changed; 0 in a dry run
	Unchanged int // already had the new due time

	Revoked          int // changed, but a handler may have processed them, or may still be running
	RetriesCancelled int // recalled while they waited for another attempt, so a handler had received them
	FailedRemoved    int // recalled after they had failed

	Skipped      int // the sum of the following counts
	Leased       int // a consumer holds them
	Held         int // a delayed exchange holds them; repeat the call in HoldingQueues
	Failed       int // not rescheduled or expired because they have failed; only a retry revives them
	Expired      int // not retried or moved because their deadline has passed
	QueueMissing int // not retried because their original queue no longer exists
	QueueFull    int // not retried or moved because the destination is full
	Superseded   int // a newer message with their ID takes their place; only a reschedule removes them

	// HoldingQueues names the queues that contain the Held messages. At most 20 are listed.
	HoldingQueues []string
	// QueuesDenied is the number of non-empty queues that an operation on all queues skipped for lack of permission.
	QueuesDenied int
	// MayBeIncomplete is true if the operation may have missed messages that moved between queues or were replaced.
	MayBeIncomplete bool
	// DueAt is the result of a reschedule with [CalendarTiming], and otherwise zero.
	DueAt time.Time
}

func progressFrom(p *pb.MutationProgress) Progress {
	return Progress{
		Complete: p.Done && p.Skipped == 0 && p.QueuesDenied == 0 && !p.MayBeIncomplete,
		Examined: int(p.Examined), Matched: int(p.Matched), Mutated: int(p.Mutated), Unchanged: int(p.Unchanged),
		Revoked: int(p.Revoked), RetriesCancelled: int(p.RetriesCancelled), FailedRemoved: int(p.FailedRemoved),
		Skipped: int(p.Skipped), Leased: int(p.Leased), Held: int(p.Held), Failed: int(p.Failed), Expired: int(p.Expired),
		QueueMissing: int(p.QueueMissing), QueueFull: int(p.QueueFull), Superseded: int(p.Superseded),
		HoldingQueues: p.HoldingQueues, QueuesDenied: int(p.QueuesDenied), MayBeIncomplete: p.MayBeIncomplete,
		DueAt: fromMillis(p.DueAtMs),
	}
}

// RecallMatching removes the selected messages in batches. [Config.Timeout] limits only the wait for the first batch.
// Check [Progress.Complete], because messages that cannot be changed are skipped without an error.
//
// If the call is interrupted, it returns the progress so far and [ErrOutcomeUnknown]. Completed batches are not rolled
// back, so repeat the call to process the remaining messages.
func (q *Queue) RecallMatching(ctx context.Context, s Selection) (Progress, error) {
	request := &pb.RecallMatchingRequest{Selection: s.inQueue(q.name)}
	return q.client.mutateMatching(ctx, s, pb.Inventory_RecallMatching_FullMethodName, request)
}

// RescheduleMatching changes the due time of the selected messages. See [Queue.RecallMatching] for the errors.
func (q *Queue) RescheduleMatching(ctx context.Context, s Selection, due DueTime) (Progress, error) {
	request := &pb.RescheduleMatchingRequest{Selection: s.inQueue(q.name), Time: due.newTime()}
	return q.client.mutateMatching(ctx, s, pb.Inventory_RescheduleMatching_FullMethodName, request)
}

// ExpireMatching expires the selected messages now. See [Queue.RecallMatching] for the errors.
func (q *Queue) ExpireMatching(ctx context.Context, s Selection) (Progress, error) {
	request := &pb.ExpireMatchingRequest{Selection: s.inQueue(q.name)}
	return q.client.mutateMatching(ctx, s, pb.Inventory_ExpireMatching_FullMethodName, request)
}

// RetryMatching retries the selected failed jobs, as [Queue.Retry] does. Other messages do not match. See
// [Queue.RecallMatching] for the errors.
func (q *Queue) RetryMatching(ctx context.Context, s Selection) (Progress, error) {
	request := &pb.RetryMatchingRequest{Selection: s.inQueue(q.name)}
	return q.client.mutateMatching(ctx, s, pb.Inventory_RetryMatching_FullMethodName, request)
}

// MoveMatching moves the selected messages to another queue. They keep their due time and deadline. See
// [Queue.RecallMatching] for the errors.
func (q *Queue) MoveMatching(ctx context.Context, s Selection, toQueue string) (Progress, error) {
	request := &pb.MoveMatchingRequest{Selection: s.inQueue(q.name), ToQueue: toQueue}
	return q.client.mutateMatching(ctx, s, pb.Inventory_MoveMatching_FullMethodName, request)
}

// RecallMatching is like [Queue.RecallMatching] for all queues, but does not accept [Selection.All].
func (c *Client) RecallMatching(ctx context.Context, s Selection) (Progress, error) {
	request := &pb.RecallMatchingRequest{Selection: s.inAllQueues()}
	return c.mutateMatching(ctx, s, pb.Inventory_RecallMatching_FullMethodName, request)
}

// RescheduleMatching changes the due time of the selected messages in all queues. See [Client.RecallMatching].
func (c *Client) RescheduleMatching(ctx context.Context, s Selection, due DueTime) (Progress, error) {
	request := &pb.RescheduleMatchingRequest{Selection: s.inAllQueues(), Time: due.newTime()}
	return c.mutateMatching(ctx, s, pb.Inventory_RescheduleMatching_FullMethodName, request)
}

// ExpireMatching expires the selected messages in all queues. See [Client.RecallMatching].
func (c *Client) ExpireMatching(ctx context.Context, s Selection) (Progress, error) {
	request := &pb.ExpireMatchingRequest{Selection: s.inAllQueues()}
	return c.mutateMatching(ctx, s, pb.Inventory_ExpireMatching_FullMethodName, request)
}

// RetryMatching retries the selected failed jobs in all queues. See [Client.RecallMatching].
func (c *Client) RetryMatching(ctx context.Context, s Selection) (Progress, error) {
	request := &pb.RetryMatchingRequest{Selection: s.inAllQueues()}
	return c.mutateMatching(ctx, s, pb.Inventory_RetryMatching_FullMethodName, request)
}

func (c *Client) mutateMatching(ctx context.Context, s Selection, method string, request any) (Progress, error) {
	// A retry would not count the messages that the interrupted attempt has changed.
	policy := atMostOnce
	if s.DryRun {
		policy = readOnly
	}
	var progress Progress
	err := follow(ctx, c.caller(policy), method, request, func(p *pb.MutationProgress, _ bool) bool {
		if progress = progressFrom(p); s.OnProgress != nil {
			s.OnProgress(progress)
		}
		return p.Done
	})
	return progress, err
}
