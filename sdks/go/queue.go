package dwell

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	pb "dwell.example/dwell/dwellv1"
)

// Queue is a handle for a queue. Except for Declare, its methods return [ErrNotFound] if the queue does not exist.
type Queue struct {
	client     *Client
	name       string
	pushSecret atomic.Pointer[string]
}

// Name returns the name of the queue.
func (q *Queue) Name() string { return q.name }

// PushSecret returns the signing secret that the server generated for a Declare or Update on this handle, or "". Save
// it, because the server returns it only once. To replace one that was lost, set [PushSettings.Secret].
func (q *Queue) PushSecret() string {
	if secret := q.pushSecret.Load(); secret != nil {
		return *secret
	}
	return ""
}

func (q *Queue) keepPushSecret(secret string) {
	if secret != "" {
		q.pushSecret.Store(&secret)
	}
}

// Declare creates the queue, and logs a warning if the settings can lose messages. If the queue exists, the effect
// depends on the declaration's [Version]:
//
//   - A higher version than the queue's applies the settings that differ from the previous declaration.
//   - A lower version changes nothing, so old and new releases of a service can run together.
//   - The same version returns [ErrAlreadyExists] if the settings differ.
//
// An attempt to change an immutable setting returns [ErrFailedPrecondition].
func (q *Queue) Declare(ctx context.Context, settings ...QueueSetting) error {
	request, _ := q.declaration(settings)
	response, err := pb.NewQueuesClient(q.client.caller(creates)).DeclareQueue(ctx, request)
	q.keepPushSecret(response.GetPushSecret())
	q.client.warn(ctx, "queue", q.name, response.GetWarnings())
	return q.explainConflict(err)
}

// Update changes the given settings and keeps the others. It returns [ErrFailedPrecondition] for an immutable setting.
func (q *Queue) Update(ctx context.Context, settings ...QueueSetting) error {
	d, fields := q.declaration(settings)
	if slices.Contains(fields, "version") {
		return newError(ErrInvalidArgument, "Version applies only to Declare; remove it (got %d)", d.Version)
	}
	response, err := pb.NewQueuesClient(q.client.caller(idempotent)).UpdateQueue(ctx,
		&pb.UpdateQueueRequest{Queue: q.name, Settings: d.Settings, Fields: fields})
	q.keepPushSecret(response.GetPushSecret())
	q.client.warn(ctx, "queue", q.name, response.GetWarnings())
	return q.explainConflict(err)
}

// explainConflict rewords an error about a changed setting with the name of its option.
func (q *Queue) explainConflict(err error) error {
	e, ok := errors.AsType[*Error](err)
	// No option or version can resolve a conflict with the arguments of an AMQP declaration.
	if !ok || e.Metadata["field"] == "amqp" || e.Metadata["field"] == "declared_with" {
		return err
	}
	setting := fmt.Sprintf("%s of queue %q", optionName(e.Metadata["field"]), q.name)
	switch e.reason() {
	case pb.ErrorReason_ERROR_REASON_QUEUE_CONFLICT:
		version, _ := strconv.ParseUint(e.Metadata["version"], 10, 32)
		e.Message = fmt.Sprintf("%s is %s, but the declaration has %s; to change it, declare with Version(%d)",
			setting, e.Metadata["current"], e.Metadata["requested"], version+1)
	case pb.ErrorReason_ERROR_REASON_SETTING_IMMUTABLE:
		e.Message = setting + " cannot be changed; declare a queue with a new name"
	}
	return e
}

func (c *Client) warn(ctx context.Context, kind, name string, warnings []string) {
	for _, warning := range warnings {
		c.pool.log.WarnContext(ctx, "dwell: configuration problem", kind, name, "warning", warning)
	}
}

// DeleteCondition is a precondition for [Queue.Delete] and [Exchange.Delete].
type DeleteCondition int

// The preconditions for [Queue.Delete] and [Exchange.Delete].
const (
	IfEmpty  DeleteCondition = iota + 1 // The queue has no messages.
	IfUnused                            // The queue has no consumers, or the exchange has no bindings.
)

// Delete deletes the queue, and returns the number of messages deleted with it. It returns [ErrFailedPrecondition] if a
// condition is not met.
func (q *Queue) Delete(ctx context.Context, conditions ...DeleteCondition) (int, error) {
	response, err := pb.NewQueuesClient(q.client.caller(deletes)).DeleteQueue(ctx, &pb.DeleteQueueRequest{
		Queue: q.name, IfEmpty: slices.Contains(conditions, IfEmpty), IfUnused: slices.Contains(conditions, IfUnused),
	})
	return int(response.GetMessages()), err
}

// QueueInfo is a snapshot of a queue.
type QueueInfo struct {
	// Name is the name of the queue.
	Name string
	// Scheduled, Ready and Leased count the messages that wait for their due time, wait for a consumer, or have one.
	Scheduled, Ready, Leased int
	// Failed counts the rejected and exhausted messages that are kept for [Queue.Retry].
	Failed int
	// Deliverable counts the ready messages that additional workers could start, given the queue's limits and groups.
	Deliverable int
	// Consumers includes disconnected consumers whose sessions have not timed out.
	Consumers int
	// Status is "stalled", "failing", "late", "paused", "closed", "waiting" or "healthy".
	Status string
	// Cause is the main reason for the status, such as "no_consumers", or empty if there is nothing to report.
	Cause string
	// Explanation gives the status, its cause and the remedy, in sentences. The wording can change, so do not parse it.
	Explanation string
	// Version is the highest [Version] that the queue was declared with.
	Version uint32
	// OpensAt is the time at which delivery resumes, if the queue's [Calendar] is closed or [PausedUntil] has not passed.
	OpensAt time.Time
	// Warnings describes configuration problems that cause messages to be lost or retained.
	Warnings []string
	// Details is the server's full description, including the settings and cumulative counters.
	Details *pb.Queue
}

// Describe returns the queue's message counts, status and settings.
func (q *Queue) Describe(ctx context.Context) (QueueInfo, error) {
	response, err := pb.NewQueuesClient(q.client.caller(readOnly)).DescribeQueue(ctx, &pb.DescribeQueueRequest{Queue: q.name})
	return queueInfoFrom(response.GetQueue()), err
}

func queueInfoFrom(queue *pb.Queue) QueueInfo {
	counts := queue.GetCounts()
	health := queue.GetHealth()
	return QueueInfo{
		Name:        queue.GetName(),
		Scheduled:   int(counts.GetScheduled()),
		Ready:       int(counts.GetReady()),
		Leased:      int(counts.GetLeased()),
		Failed:      int(counts.GetFailed()),
		Deliverable: int(queue.GetDeliverable()),
		Consumers:   int(queue.GetConsumers()),
		Status:      enumName(health.GetStatus(), "QUEUE_STATUS_"),
		Cause:       enumName(health.GetCause(), "WAIT_CAUSE_"),
		Explanation: health.GetExplanation(),
		Version:     queue.GetVersion(),
		OpensAt:     fromMillis(health.GetOpensAtMs()),
		Warnings:    queue.GetWarnings(),
		Details:     queue,
	}
}
