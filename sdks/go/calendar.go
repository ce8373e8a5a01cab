package dwell

import (
	"context"
	"time"

	pb "dwell.example/dwell/dwellv1"
)

// CalendarHandle is a handle for a calendar, which tells messages, queues and schedules when work may happen. Except for
// Declare, its methods return [ErrNotFound] if the calendar does not exist. [Calendar] is the setting of a queue.
type CalendarHandle struct {
	client *Client
	name   string
}

// Name returns the name of the calendar.
func (c *CalendarHandle) Name() string { return c.name }

// Declare creates the calendar, or updates it if the definition has a higher Version, and logs any warnings. Published
// messages keep their due times. It returns [ErrAlreadyExists] if the calendar has the same version and differs.
func (c *CalendarHandle) Declare(ctx context.Context, d CalendarDefinition) error {
	response, err := pb.NewCalendarsClient(c.client.caller(creates)).DeclareCalendar(ctx,
		&pb.DeclareCalendarRequest{Calendar: c.name, Definition: d.toProto(), Version: d.Version})
	c.client.warn(ctx, "calendar", c.name, response.GetWarnings())
	return err
}

// Delete deletes the calendar. It returns [ErrFailedPrecondition] if a queue or a schedule uses it.
func (c *CalendarHandle) Delete(ctx context.Context) error {
	_, err := pb.NewCalendarsClient(c.client.caller(deletes)).DeleteCalendar(ctx, &pb.DeleteCalendarRequest{Calendar: c.name})
	return err
}

// CalendarInfo is a snapshot of a calendar.
type CalendarInfo struct {
	// Name is the name of the calendar.
	Name string
	// Definition has the highest Version that the calendar was declared with.
	Definition CalendarDefinition
	// Open is true if the calendar is open now, in its own time zone.
	Open bool
	// ChangesAt is the time at which an open calendar closes, or a closed one opens. It is zero beyond 10 years.
	ChangesAt time.Time
	// Queues and Schedules name the first 100 of each that use the calendar, among those that the user may see. They are
	// empty in the results of [Client.Calendars].
	Queues, Schedules []string
	// Warnings describes problems, such as dates that are about to run out.
	Warnings []string
}

// Describe returns the calendar's definition and status, and what uses it.
func (c *CalendarHandle) Describe(ctx context.Context) (CalendarInfo, error) {
	response, err := pb.NewCalendarsClient(c.client.caller(readOnly)).GetCalendar(ctx, &pb.GetCalendarRequest{Calendar: c.name})
	info := calendarInfoFrom(response.GetCalendar())
	info.Queues = response.GetQueues()
	info.Schedules = response.GetSchedules()
	return info, err
}

func calendarInfoFrom(calendar *pb.Calendar) CalendarInfo {
	return CalendarInfo{
		Name:       calendar.GetName(),
		Definition: calendarDefinitionOf(calendar),
		Open:       calendar.GetOpen(),
		ChangesAt:  fromMillis(calendar.GetChangesAtMs()),
		Warnings:   calendar.GetWarnings(),
	}
}

// CalendarPreviewOptions is the question that [CalendarHandle.Preview] answers.
type CalendarPreviewOptions struct {
	// Count is the number of openings to return, at most 100.
	Count uint32
	// StartAt is the time from which the openings and the delay are counted. Defaults to now.
	StartAt time.Time
	// TimeZone is the recipient's IANA time zone, which replaces the calendar's.
	TimeZone string
	// WorkingTime is a delay that counts only open time. It cannot be combined with WorkingDays.
	WorkingTime time.Duration
	// WorkingDays is a delay in working days.
	WorkingDays uint32
}

// Opening is an uninterrupted time during which a calendar is open.
type Opening struct {
	// Start is the first open instant, or the start of the preview if the calendar is open then.
	Start time.Time
	// End is the first closed instant. It is zero if the calendar stays open for more than 10 years.
	End time.Time
}

// CalendarPreview is the result of [CalendarHandle.Preview].
type CalendarPreview struct {
	// Open is true if the calendar is open at the start.
	Open bool
	// Openings lists the openings from the start on.
	Openings []Opening
	// DueAt is the due time of a message that is published at the start. Without a delay, it is the first open instant.
	DueAt time.Time
	// Warnings describes the problems of the calendar at the due time.
	Warnings []string
}

// Preview returns the calendar's next openings, and the due time that a delay results in.
func (c *CalendarHandle) Preview(ctx context.Context, options CalendarPreviewOptions) (CalendarPreview, error) {
	response, err := pb.NewCalendarsClient(c.client.caller(readOnly)).PreviewCalendar(ctx, &pb.PreviewCalendarRequest{
		Calendar:      c.name,
		TimeZone:      options.TimeZone,
		StartAtMs:     optionalMillis(options.StartAt),
		WorkingTimeMs: millis(options.WorkingTime),
		WorkingDays:   options.WorkingDays,
		NextMax:       options.Count,
	})

	preview := CalendarPreview{Open: response.GetOpen(), DueAt: fromMillis(response.GetDue().GetAtMs()), Warnings: response.GetWarnings()}
	for _, opening := range response.GetOpenings() {
		start := fromMillis(opening.GetStart().GetAtMs())
		end := fromMillis(opening.GetEnd().GetAtMs())
		preview.Openings = append(preview.Openings, Opening{Start: start, End: end})
	}
	return preview, err
}
