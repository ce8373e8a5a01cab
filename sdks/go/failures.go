package dwell

import (
	"cmp"
	"context"
	"time"

	pb "dwell.example/dwell/dwellv1"
)

// LastFailure is a summary of a message's last failure.
type LastFailure struct {
	Queue      string // the queue in which the message failed
	Reason     string // as in [Death], or empty if the message is being retried
	Error      string // the first 256 bytes
	Worker     string
	At         time.Time
	Attempts   int    // failed attempts, including those in earlier queues
	ErrorGroup string // the value for [Filter.ErrorGroup]
}

func lastFailureFrom(f *pb.LastFailure) LastFailure {
	return LastFailure{
		Queue: f.GetQueue(), Reason: enumName(f.GetReason(), "DEATH_REASON_"), Error: f.GetError(), Worker: f.GetWorker(),
		At: fromMillis(f.GetAtMs()), Attempts: int(f.GetAttempts()), ErrorGroup: f.GetErrorGroup(),
	}
}

// JobHistory is the result of [Queue.JobHistory].
type JobHistory struct {
	Stages    []JobStage // oldest first
	Truncated bool       // whether the job has more than 100 stages, 1,000 events or 1 MiB of stack traces
}

// JobStage is a job's stay in one queue.
type JobStage struct {
	Handle      Handle      // zero if the queue was deleted or the user has no permission on it
	State       State       // empty if the message has left the queue
	Events      []Event     // oldest first
	Gap         string      // why attempts may be missing: "disabled", "trimmed", "queue_deleted", "denied" or empty
	LastFailure LastFailure // the failure that explains State, if any; known even without history
}

// JobHistory returns a job's attempts in every queue that it was dead-lettered or moved through. An [ID] selects the
// newest message that has it. It returns [ErrNotFound] if the queue or the ID is unknown.
func (q *Queue) JobHistory(ctx context.Context, target Target) (JobHistory, error) {
	t, err := target.target(q)
	if err != nil {
		return JobHistory{}, err
	}
	request := &pb.GetJobHistoryRequest{Queue: q.name, MessageId: t.GetMessageId()}
	if sequences := t.GetSequences(); sequences != nil {
		request.Sequence = sequences.Sequences[0]
	}
	r, err := pb.NewInventoryClient(q.client.caller(readOnly)).GetJobHistory(ctx, request)
	if err != nil {
		return JobHistory{}, err
	}
	history := JobHistory{Truncated: r.Truncated}
	for _, s := range r.Stages {
		history.Stages = append(history.Stages, JobStage{
			Handle: handleFrom(s.Handle), State: State(enumName(s.State, "MESSAGE_STATE_")), Events: eventsFrom(s.Events),
			Gap: enumName(s.Gap, "HISTORY_GAP_"), LastFailure: lastFailureFrom(s.LastFailure),
		})
	}
	return history, nil
}

// ErrorGroupOptions limits the messages that [Client.ErrorGroups] reads. The fields are as in [Filter].
type ErrorGroupOptions struct {
	State    State
	Retrying bool
}

// ErrorGroups is the result of [Client.ErrorGroups].
type ErrorGroups struct {
	Groups          []ErrorGroup // at most 1,000, largest first
	Ungrouped       int          // failed messages that were omitted because there are too many groups
	QueuesSkipped   int          // queues that were skipped for lack of permission
	MayBeIncomplete bool         // whether the counts may be too low, because messages changed their state or queue
}

// ErrorGroup describes the messages in one queue that failed in the same way.
type ErrorGroup struct {
	Queue        string // the queue that holds the messages
	Pattern      string // the start of the error, with * in place of numbers and IDs
	Messages     int
	FirstAt      time.Time   // the time of the oldest failure
	Latest       LastFailure // the newest failure, which has the ID of the group
	LatestHandle Handle      // the message with the newest failure
}

// ErrorGroups groups the dead letters, failed messages and retries in all queues by their last error, ignoring numbers
// and IDs. If the options are nil, the server reads every message.
func (c *Client) ErrorGroups(ctx context.Context, options *ErrorGroupOptions) (ErrorGroups, error) {
	return c.errorGroups(ctx, "", options)
}

// ErrorGroups is like [Client.ErrorGroups] for one queue. It returns [ErrNotFound] if the queue does not exist.
func (q *Queue) ErrorGroups(ctx context.Context, options *ErrorGroupOptions) (ErrorGroups, error) {
	if err := q.requireName(); err != nil {
		return ErrorGroups{}, err
	}
	return q.client.errorGroups(ctx, q.name, options)
}

func (c *Client) errorGroups(ctx context.Context, queue string, options *ErrorGroupOptions) (ErrorGroups, error) {
	o := cmp.Or(options, &ErrorGroupOptions{})
	request := &pb.ListErrorGroupsRequest{Queue: queue, States: Filter{State: o.State}.proto().States, Retrying: o.Retrying}
	var result ErrorGroups
	handle := func(r *pb.ListErrorGroupsResponse, _ bool) bool {
		result = ErrorGroups{Ungrouped: int(r.Ungrouped), QueuesSkipped: int(r.QueuesSkipped), MayBeIncomplete: r.MayBeIncomplete}
		for _, g := range r.Groups {
			result.Groups = append(result.Groups, ErrorGroup{
				Queue: g.Queue, Pattern: g.Pattern, Messages: int(g.Messages), FirstAt: fromMillis(g.FirstAtMs),
				Latest: lastFailureFrom(g.Latest), LatestHandle: Handle{c.pool.namespace, g.Queue, g.LatestSequence},
			})
		}
		return r.Done
	}
	err := follow(ctx, c.caller(readOnly), pb.Inventory_ListErrorGroups_FullMethodName, request, handle)
	return result, err
}
