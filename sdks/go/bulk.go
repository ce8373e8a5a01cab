package dwell

import (
	"context"

	pb "dwell.example/dwell/dwellv1"
)

// Selection is the scope of a bulk operation. Set either a condition in Filter, or All.
type Selection struct {
	Filter Filter
	// All selects all messages. An empty filter is an error, so that it cannot do so by accident.
	All bool
	// DryRun only counts the messages.
	DryRun bool
	// Revoke includes leased messages and cancels their handlers. A redrive does not support it.
	Revoke bool
	// OnProgress, if not nil, is called after each batch.
	OnProgress func(Progress)
}

func (s Selection) inQueue(name string) *pb.Selection {
	return &pb.Selection{Queue: name, Filter: s.Filter.proto(), All: s.All, Revoke: s.Revoke, DryRun: s.DryRun}
}

func (s Selection) inAllQueues() *pb.Selection {
	selection := s.inQueue("")
	selection.AllQueues = true
	return selection
}

// Progress holds the cumulative message counts of a bulk operation.
type Progress struct {
	Examined      int
	Matched       int // changed or leased; in a dry run, those that would be
	Mutated       int // changed; 0 in a dry run
	Leased        int // skipped because a consumer holds them
	Revoked       int // changed, but a handler may have processed them
	Unchanged     int // already had the new due time
	Superseded    int // dropped in favor of a newer message with their ID
	WithoutOrigin int // not redriven because they did not come from another queue
	QueueMissing  int // not redriven because their queue no longer exists
	QueueFull     int // not redriven because the destination is full

	// QueuesDenied is the number of non-empty queues that an operation on all queues skipped for lack of permission.
	QueuesDenied int
	// MayBeIncomplete is true if an operation on all queues may have missed messages that moved between queues.
	MayBeIncomplete bool
}

func progressFrom(p *pb.MutationProgress) Progress {
	return Progress{
		Examined: int(p.Examined), Matched: int(p.Matched), Mutated: int(p.Mutated), Leased: int(p.Leased),
		Revoked: int(p.Revoked), Unchanged: int(p.Unchanged), Superseded: int(p.Superseded),
		WithoutOrigin: int(p.WithoutOrigin), QueueMissing: int(p.QueueMissing), QueueFull: int(p.QueueFull),
		QueuesDenied: int(p.QueuesDenied), MayBeIncomplete: p.MayBeIncomplete,
	}
}

// RecallMatching removes the selected messages in batches. [Config.Timeout] limits only the wait for the first batch.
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

// Redrive moves the selected dead letters to toQueue or, if that is empty, back to the queues that they came from. It
// moves only ready messages unless the filter names another state. See [Queue.RecallMatching] for the errors.
func (q *Queue) Redrive(ctx context.Context, s Selection, toQueue string) (Progress, error) {
	request := &pb.RedriveMatchingRequest{Selection: s.inQueue(q.name), ToQueue: toQueue}
	return q.client.mutateMatching(ctx, s, pb.Inventory_RedriveMatching_FullMethodName, request)
}

// RecallMatching is like [Queue.RecallMatching] for all queues, but does not accept [Selection.All]. Check
// [Progress.QueuesDenied] and [Progress.MayBeIncomplete].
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

// Redrive retries the selected dead letters and failed messages in all queues. See [Client.RecallMatching].
func (c *Client) Redrive(ctx context.Context, s Selection) (Progress, error) {
	request := &pb.RedriveMatchingRequest{Selection: s.inAllQueues()}
	return c.mutateMatching(ctx, s, pb.Inventory_RedriveMatching_FullMethodName, request)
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
