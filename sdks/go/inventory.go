package dwell

import (
	"context"
	"time"

	pb "dwell.example/dwell/dwellv1"
)

// Handle identifies a stored message for the lifetime of its namespace.
type Handle struct {
	Namespace string
	Queue     string
	Sequence  uint64
}

func handleFrom(h *pb.Handle) Handle { return Handle{h.GetNamespace(), h.GetQueue(), h.GetSequence()} }

// Target selects stored messages: a [Handle] selects one, and an [ID] selects all that have the ID.
type Target interface {
	target(*Queue) (*pb.Target, error)
}

func (id ID) target(q *Queue) (*pb.Target, error) {
	return &pb.Target{Queue: q.name, By: &pb.Target_MessageId{MessageId: string(id)}}, nil
}

func (h Handle) target(q *Queue) (*pb.Target, error) {
	if namespace := q.client.pool.namespace; h.Namespace != namespace || h.Queue != q.name {
		return nil, newError(ErrInvalidArgument, "the handle belongs to queue %q in namespace %q, not to queue %q in namespace %q",
			h.Queue, h.Namespace, q.name, namespace)
	}
	return &pb.Target{Queue: q.name, By: &pb.Target_Sequences{Sequences: &pb.Sequences{Sequences: []uint64{h.Sequence}}}}, nil
}

// MutationOption is an option for [Queue.Recall], [Queue.Reschedule] and [Queue.Expire].
type MutationOption struct{ revoke, forgetHistory bool }

// Revoke includes leased messages. Their handlers are cancelled, and their outcome is [OutcomeRevoked].
func Revoke() MutationOption { return MutationOption{revoke: true} }

// ForgetHistory makes [Queue.Recall] also delete the history of the jobs, with their IDs and errors, in every queue that
// they have passed through. This includes jobs that have already finished.
func ForgetHistory() MutationOption { return MutationOption{forgetHistory: true} }

// Outcome is the result of recalling, rescheduling, expiring or retrying a message. Only [OutcomeDone] is a success.
type Outcome string

// The values of [Outcome].
const (
	OutcomeDone           Outcome = "done"            // The message was changed. If it was recalled, no handler ever received it.
	OutcomeLeased         Outcome = "leased"          // A consumer holds the message, so it was not changed.
	OutcomeHeld           Outcome = "held"            // A delayed exchange holds the message, so it was not changed.
	OutcomeRevoked        Outcome = "revoked"         // The message was changed, but a handler may have processed it.
	OutcomeRetryCancelled Outcome = "retry_cancelled" // The message was recalled, but a handler had returned it, or a restore may have lost its delivery.
	OutcomeFailed         Outcome = "failed"          // The job has failed. A recall has removed it; other calls have not changed it.
	OutcomeRecalled       Outcome = "recalled"        // The message was already recalled, before any handler received it.
	OutcomeReplaced       Outcome = "replaced"        // The message was already replaced.
	OutcomeAcknowledged   Outcome = "acknowledged"    // The message was already acknowledged.
	OutcomeExpired        Outcome = "expired"         // The message has already expired.
	OutcomeDiscarded      Outcome = "discarded"       // The message was already dead-lettered or dropped.
	OutcomeRouted         Outcome = "routed"          // The message has already left its delayed exchange.
	OutcomeGone           Outcome = "gone"            // The message was removed, and the reason is no longer known.
	OutcomeNoRecord       Outcome = "unknown"         // The queue has no record of the message.
)

// Mutation is the result of [Queue.Recall], [Queue.Reschedule], [Queue.Expire] or [Queue.Retry].
type Mutation struct {
	// Outcome is [OutcomeDone] if that is the outcome of every message. Otherwise, it is [OutcomeLeased] if any message is
	// leased, then [OutcomeHeld] if any is held, or else the outcome of the newest message that is not done.
	Outcome Outcome
	// Messages has one entry per message, oldest first. An unknown ID has one entry with a zero handle.
	Messages []MessageOutcome
	// DueAt is the result of a reschedule with [CalendarTiming], and otherwise zero.
	DueAt time.Time
}

// MessageOutcome is the outcome for one message of a [Mutation].
type MessageOutcome struct {
	Handle  Handle
	Outcome Outcome
	// HoldingQueue is set with [OutcomeHeld]. Repeat the call in that queue, where it affects all destinations.
	// There, [OutcomeDone] speaks only of the held messages. Others with the ID may have been changed, or have run.
	HoldingQueue string
}

func summarize(messages []MessageOutcome) Outcome {
	summary := OutcomeDone
	for _, one := range messages {
		if one.Outcome == OutcomeLeased {
			return OutcomeLeased
		}
		if one.Outcome != OutcomeDone && summary != OutcomeHeld {
			summary = one.Outcome
		}
	}
	return summary
}

// Recall removes messages. Check the result: only [OutcomeDone] means that no handler ever received them, and none will.
// [OutcomeRetryCancelled], [OutcomeFailed] and [OutcomeRevoked] mean that a message was removed too late for that.
func (q *Queue) Recall(ctx context.Context, target Target, opts ...MutationOption) (Mutation, error) {
	return q.mutate(target, opts, func(t *pb.Target) (*pb.MutationResponse, error) {
		return q.client.recallOrReschedule(ctx, t, nil)
	})
}

// Reschedule changes the due time of messages, but not of failed jobs. Only [OutcomeDone] is a success.
func (q *Queue) Reschedule(ctx context.Context, target Target, due DueTime, opts ...MutationOption) (Mutation, error) {
	return q.mutate(target, opts, func(t *pb.Target) (*pb.MutationResponse, error) {
		return q.client.recallOrReschedule(ctx, t, due.newTime())
	})
}

// Expire expires messages now, which dead-letters or drops them. Only [OutcomeDone] is a success.
func (q *Queue) Expire(ctx context.Context, target Target, opts ...MutationOption) (Mutation, error) {
	return q.mutate(target, opts, func(t *pb.Target) (*pb.MutationResponse, error) {
		return q.client.sequencedMutation(ctx, func(inventory pb.InventoryClient, p *pb.ProducerSequence) (*pb.MutationResponse, error) {
			return inventory.ExpireNow(ctx, &pb.ExpireNowRequest{Target: t, Producer: p})
		})
	})
}

// Retry runs failed jobs again, with all their attempts. Call it on the queue that keeps them. A dead letter returns to
// the queue that dead-lettered it.
//
// The outcome is [OutcomeNoRecord] if there is no such failed job. It is [OutcomeExpired] or [OutcomeReplaced] if the job
// stays where it is, because its deadline has passed or a newer message takes its place. Retry returns
// [ErrFailedPrecondition] if the job's queue is full, and [ErrNotFound] if that queue no longer exists.
func (q *Queue) Retry(ctx context.Context, target Target) (Mutation, error) {
	return q.mutate(target, nil, func(t *pb.Target) (*pb.MutationResponse, error) {
		return q.client.sequencedMutation(ctx, func(inventory pb.InventoryClient, p *pb.ProducerSequence) (*pb.MutationResponse, error) {
			return inventory.Retry(ctx, &pb.RetryRequest{Target: t, Producer: p})
		})
	})
}

type mutationCall func(*pb.Target) (*pb.MutationResponse, error)

func (q *Queue) mutate(target Target, opts []MutationOption, call mutationCall) (Mutation, error) {
	t, err := target.target(q)
	if err != nil {
		return Mutation{}, err
	}
	for _, option := range opts {
		t.Revoke = t.Revoke || option.revoke
		t.ForgetHistory = t.ForgetHistory || option.forgetHistory
	}
	var result Mutation
	for {
		page, err := call(t)
		if err != nil {
			if count := len(result.Messages); count > 0 {
				err = newError(ErrOutcomeUnknown, "interrupted after %d messages; repeat the call: %v", count, err)
			}
			return result, err
		}
		for _, one := range page.Mutated {
			outcome := Outcome(enumName(one.Outcome, "MUTATION_OUTCOME_"))
			result.Messages = append(result.Messages, MessageOutcome{handleFrom(one.Handle), outcome, one.HoldingQueue})
			t.After = one.Handle.GetSequence()
		}
		if !page.HasMore {
			result.Outcome = summarize(result.Messages)
			result.DueAt = fromMillis(page.DueAtMs)
			return result, nil
		}
	}
}

// History is the recorded life of a message. An empty history proves nothing unless it is Enabled and Complete.
type History struct {
	Events    []Event   // the newest 1,000 events, oldest first
	Truncated bool      // whether older events were omitted
	Enabled   bool      // whether the queue records history
	Complete  bool      // whether the history covers the queue's whole lifetime
	Since     time.Time // the start of the period that the history covers
}

// Event is an entry in a [History].
type Event struct {
	Kind     string // such as "published", "delivered", "failed" or "acknowledged"
	At       time.Time
	Sequence uint64    // distinguishes messages with the same ID
	Attempt  int       // starts at 1; 0 if the event does not concern a delivery
	DueAt    time.Time // the new due time, if the event set one
	// Error, StackTrace and Worker describe a failure as the consumer reported it.
	Error, StackTrace, Worker string
	// User is the user who recalled, rescheduled, expired, retried or moved the message, if any.
	User string
	// Disposition is "dead_lettered", "lost" (the message reached no queue), "retained", "failed" or empty. After
	// "retained" or "failed", the message is still in the queue.
	Disposition string
}

// History returns the events of messages, even if they have left the queue. By default, only messages with an [ID] have
// a full history.
func (q *Queue) History(ctx context.Context, target Target) (History, error) {
	t, err := target.target(q)
	if err != nil {
		return History{}, err
	}
	request := &pb.GetHistoryRequest{Queue: q.name, MessageId: t.GetMessageId()}
	if sequences := t.GetSequences(); sequences != nil {
		request.Sequence = sequences.Sequences[0]
	}
	r, err := pb.NewInventoryClient(q.client.caller(readOnly)).GetHistory(ctx, request)
	if err != nil {
		return History{}, err
	}
	return History{
		Events: eventsFrom(r.Events), Truncated: r.Truncated, Enabled: r.Enabled, Complete: r.Complete, Since: fromMillis(r.SinceMs),
	}, nil
}

func eventsFrom(recorded []*pb.HistoryEvent) []Event {
	var events []Event
	for _, e := range recorded {
		events = append(events, Event{
			Kind: enumName(e.Kind, "HISTORY_EVENT_KIND_"), At: fromMillis(e.AtMs), Sequence: e.Sequence,
			Attempt: int(e.Attempt), DueAt: fromMillis(e.DueAtMs), Disposition: enumName(e.Disposition, "DISPOSITION_"),
			Error: e.Error, StackTrace: e.StackTrace, Worker: e.Worker, User: e.User,
		})
	}
	return events
}

// Forecast is the work that becomes due within a period.
type Forecast struct {
	Due     int  // scheduled messages
	Firings int  // messages that schedules will publish, in addition to Due
	Exact   bool // false if the counts are estimates
}

// Forecast counts the messages that become due within the given time from now.
func (q *Queue) Forecast(ctx context.Context, within time.Duration) (Forecast, error) {
	response, err := pb.NewInventoryClient(q.client.caller(readOnly)).Forecast(ctx,
		&pb.ForecastRequest{Queue: q.name, HorizonsMs: []int64{millis(within)}})
	if err != nil {
		return Forecast{}, err
	}
	if len(response.Due) != 1 {
		return Forecast{}, newError(ErrServer, "the server sent %d forecasts instead of 1", len(response.Due))
	}
	due := response.Due[0]
	return Forecast{Due: int(due.Messages), Firings: int(due.Firings), Exact: due.Exact}, nil
}
