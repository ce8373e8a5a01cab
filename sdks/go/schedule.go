package dwell

import (
	"context"
	"time"

	pb "dwell.example/dwell/dwellv1"
)

// Schedule is a handle for a schedule, which publishes a message repeatedly.
type Schedule struct {
	client *Client
	name   string
}

// ScheduleDefinition describes what a schedule publishes and when. Set exactly one of Cron and Every.
type ScheduleDefinition struct {
	// Cron is an expression with five fields, six fields with seconds first, or a macro such as "@daily".
	Cron string
	// TimeZone is the IANA time zone of Cron, such as "Europe/Vienna". Defaults to UTC.
	TimeZone string
	// Every is a fixed interval, from 100 ms to 10 years.
	Every time.Duration

	// Queue is the name of the destination queue.
	Queue string
	// Body is the message body. Together with the headers, it is limited to 64 KiB.
	Body []byte
	// Options apply to each message. [DueAt], [ExpiresAt] and [OnConflict] are not allowed.
	Options []PublishOption

	// StartAt (inclusive) and EndAt (exclusive) bound the due times, unless they are zero.
	StartAt, EndAt time.Time
	// Jitter is the maximum pseudorandom delay of each firing, at most 24 hours.
	Jitter time.Duration
	// SkipOverlap skips a due time if the previous message is still in the queue.
	SkipOverlap bool
	// Calendar names a calendar that skips or moves due times, in its own time zone.
	Calendar string
	// WhenClosed is the policy for a due time at which Calendar is closed. Defaults to [WhenClosedSkip].
	WhenClosed WhenClosed

	// Version is the version of this definition. Raise it whenever the definition changes.
	Version uint32
	// Paused pauses a schedule that Declare creates or updates. Declare never resumes a schedule.
	Paused bool
}

// WhenClosed is the policy for a due time at which a schedule's calendar is closed.
type WhenClosed int32

const (
	// WhenClosedSkip skips a due time outside the calendar's hours.
	WhenClosedSkip = WhenClosed(pb.WhenClosed_WHEN_CLOSED_SKIP)
	// WhenClosedSkipDay skips a due time whose date is not a working day.
	WhenClosedSkipDay = WhenClosed(pb.WhenClosed_WHEN_CLOSED_SKIP_DAY)
	// WhenClosedNextDay moves such a due time to the same time on the next working day.
	WhenClosedNextDay = WhenClosed(pb.WhenClosed_WHEN_CLOSED_NEXT_DAY)
	// WhenClosedPreviousDay moves such a due time to the same time on the previous working day.
	WhenClosedPreviousDay = WhenClosed(pb.WhenClosed_WHEN_CLOSED_PREVIOUS_DAY)
)

// Declare creates the schedule, or updates it if Version is higher than the schedule's. A lower version changes nothing.
// It returns [ErrAlreadyExists] if the schedule has the same version and a different definition, and logs a warning if
// the message cannot be routed.
func (s *Schedule) Declare(ctx context.Context, d ScheduleDefinition) error {
	message, err := newPublishMessage(d.Queue, d.Body, d.Options)
	if err != nil {
		return err
	}

	definition := &pb.ScheduleDefinition{Message: message, JitterMs: millis(d.Jitter)}
	switch {
	case (d.Cron == "") == (d.Every == 0):
		return newError(ErrInvalidArgument, "set exactly one of Cron and Every (got %q and %v)", d.Cron, d.Every)
	case d.Cron != "":
		definition.Recurrence = &pb.ScheduleDefinition_Cron{Cron: &pb.Cron{Expression: d.Cron, TimeZone: d.TimeZone}}
	case d.TimeZone != "":
		return newError(ErrInvalidArgument, "TimeZone applies only to Cron; remove it (got %q)", d.TimeZone)
	default:
		definition.Recurrence = &pb.ScheduleDefinition_Interval{Interval: &pb.Interval{EveryMs: millis(d.Every)}}
	}
	definition.StartAtMs, definition.EndAtMs = optionalMillis(d.StartAt), optionalMillis(d.EndAt)
	definition.Calendar = d.Calendar
	definition.WhenClosed = pb.WhenClosed(d.WhenClosed)
	if d.SkipOverlap {
		definition.Overlap = pb.Overlap_OVERLAP_SKIP
	}
	response, err := pb.NewSchedulesClient(s.client.caller(creates)).DeclareSchedule(ctx,
		&pb.DeclareScheduleRequest{Schedule: s.name, Definition: definition, Version: d.Version, Paused: d.Paused})
	s.client.warn(ctx, "schedule", s.name, response.GetWarnings())
	return err
}

// ScheduleInfo is a snapshot of a schedule.
type ScheduleInfo struct {
	// Name is the name of the schedule.
	Name string
	// Version is the highest version that the schedule was declared with.
	Version uint32
	// Paused is true if the schedule does not fire until it is resumed.
	Paused bool
	// NextDueAt is the next due time. It is zero if the schedule is paused or finished.
	NextDueAt time.Time
	// Fired is the number of times that the schedule has fired.
	Fired int
	// FiringsLeft is the number of firings until the schedule finishes, or nil if their number is not limited.
	FiringsLeft *uint32
	// Warnings describes problems that keep the schedule from working.
	Warnings []string
	// Definition is the definition as the server stores it, which can use features that [ScheduleDefinition] lacks.
	Definition *pb.ScheduleDefinition
	// History lists the last 20 firings, oldest first. It is empty in the results of [Client.Schedules].
	History []Firing
}

// Describe returns the schedule's definition, status and recent firings. It returns [ErrNotFound] if the schedule does
// not exist.
func (s *Schedule) Describe(ctx context.Context) (ScheduleInfo, error) {
	response, err := pb.NewSchedulesClient(s.client.caller(readOnly)).DescribeSchedule(ctx,
		&pb.DescribeScheduleRequest{Schedule: s.name})
	info := scheduleInfoFrom(response.GetSchedule())
	for _, firing := range response.GetHistory() {
		info.History = append(info.History, firingFrom(firing))
	}
	return info, err
}

func scheduleInfoFrom(schedule *pb.Schedule) ScheduleInfo {
	if schedule == nil {
		return ScheduleInfo{}
	}
	return ScheduleInfo{
		Name:        schedule.Name,
		Version:     schedule.Version,
		Paused:      schedule.Paused,
		NextDueAt:   fromMillis(schedule.NextDueAtMs),
		Fired:       int(schedule.Fired),
		FiringsLeft: schedule.FiringsLeft,
		Warnings:    schedule.Warnings,
		Definition:  schedule.Definition,
	}
}

// Firing is the record of one run of a schedule.
type Firing struct {
	// DueAt is the due time. It is zero for [Schedule.Trigger].
	DueAt time.Time
	// FiredAt is the time at which the server processed the firing.
	FiredAt time.Time
	// Outcome is "stored", "duplicate", "unroutable", "rejected", "skipped" (the due time was missed) or "overlapped".
	Outcome string
	// Error explains why the message was not stored.
	Error string
	// Sequences lists the sequence numbers of the stored messages.
	Sequences []uint64
}

func firingFrom(firing *pb.Firing) Firing {
	return Firing{
		DueAt:     fromMillis(firing.GetDueAtMs()),
		FiredAt:   fromMillis(firing.GetFiredAtMs()),
		Outcome:   enumName(firing.GetOutcome(), "FIRING_OUTCOME_"),
		Error:     firing.GetError(),
		Sequences: firing.GetSequences(),
	}
}

// Trigger publishes the schedule's message now. Check the firing's outcome. The call is not idempotent, so a lost
// response results in [ErrOutcomeUnknown]. It returns [ErrNotFound] if the schedule does not exist.
func (s *Schedule) Trigger(ctx context.Context) (Firing, error) {
	response, err := pb.NewSchedulesClient(s.client.caller(atMostOnce)).TriggerSchedule(ctx,
		&pb.TriggerScheduleRequest{Schedule: s.name})
	return firingFrom(response.GetFiring()), err
}

// Pause stops the schedule from firing. It returns [ErrNotFound] if the schedule does not exist.
func (s *Schedule) Pause(ctx context.Context) error {
	_, err := pb.NewSchedulesClient(s.client.caller(idempotent)).PauseSchedule(ctx, &pb.PauseScheduleRequest{Schedule: s.name})
	return err
}

// Resume continues from the next due time. It returns [ErrNotFound] if the schedule does not exist.
func (s *Schedule) Resume(ctx context.Context) error {
	_, err := pb.NewSchedulesClient(s.client.caller(idempotent)).ResumeSchedule(ctx, &pb.ResumeScheduleRequest{Schedule: s.name})
	return err
}

// Delete deletes the schedule. It returns [ErrNotFound] if the schedule does not exist.
func (s *Schedule) Delete(ctx context.Context) error {
	_, err := pb.NewSchedulesClient(s.client.caller(deletes)).DeleteSchedule(ctx, &pb.DeleteScheduleRequest{Schedule: s.name})
	return err
}
