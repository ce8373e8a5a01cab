package dwell

import (
	"maps"
	"reflect"
	"time"

	pb "dwell.example/dwell/dwellv1"
)

// PublishOption sets a property of a published message. [ID], [Delay] and [DueAt] are also options. If an option is
// repeated, the last one applies, but a [Delay] together with a [DueAt] is refused with [ErrInvalidArgument]. Strings must
// be valid UTF-8 of at most 255 bytes, unless stated otherwise.
type PublishOption interface {
	applyTo(*pb.PublishMessage)
}

type publishOption func(*pb.PublishMessage)

func (f publishOption) applyTo(m *pb.PublishMessage) { f(m) }

// ID is an application-defined message ID, which need not be unique. It is both a [PublishOption] and a [Target].
type ID string

func (id ID) applyTo(m *pb.PublishMessage) { m.Message.MessageId = string(id) }

// DueTime is the time at which a message becomes ready: a [Delay], a [DueAt] or a [CalendarTiming].
type DueTime interface {
	PublishOption
	newTime() *pb.NewTime
}

// Delay is a due time from 0 to 10 years after the server commits the call. It overrides the queue's [DefaultDelay].
type Delay time.Duration

func (d Delay) applyTo(m *pb.PublishMessage) {
	m.Timing.Visible = &pb.Timing_DelayMs{DelayMs: millis(time.Duration(d))}
}

func (d Delay) newTime() *pb.NewTime {
	return &pb.NewTime{Visible: &pb.NewTime_DelayMs{DelayMs: millis(time.Duration(d))}}
}

// DueAt is an absolute due time within 10 years of now. A time in the past makes the message ready immediately.
type DueAt time.Time

// millis rounds up, so that a message is never early.
func (t DueAt) millis() int64 { return time.Time(t).Add(time.Millisecond - 1).UnixMilli() }

func (t DueAt) applyTo(m *pb.PublishMessage) {
	m.Timing.Visible = &pb.Timing_DueAtMs{DueAtMs: t.millis()}
}

func (t DueAt) newTime() *pb.NewTime {
	return &pb.NewTime{Visible: &pb.NewTime_DueAtMs{DueAtMs: t.millis()}}
}

// CalendarTiming is a due time that a calendar computes, once. It counts the working delay, if any, and moves to the
// first open instant. [Published.DueAt] reports the result. It overrides the queue's [DefaultDelay], and excludes [MaxWait].
type CalendarTiming struct {
	// Name is the name of the calendar.
	Name string
	// TimeZone is the recipient's IANA time zone. If set, it replaces the calendar's.
	TimeZone string
	// WorkingTime is a delay that counts only the time during which the calendar is open.
	WorkingTime time.Duration
	// WorkingDays is a delay in working days. It excludes WorkingTime.
	WorkingDays uint32
	// Start is the [Delay] or [DueAt] from which the calendar starts. The default is now.
	Start DueTime
}

func (c CalendarTiming) timing() *pb.CalendarTiming {
	return &pb.CalendarTiming{Name: c.Name, TimeZone: c.TimeZone, WorkingTimeMs: millis(c.WorkingTime), WorkingDays: c.WorkingDays}
}

func (c CalendarTiming) applyTo(m *pb.PublishMessage) {
	if c.Start != nil {
		c.Start.applyTo(m)
	}
	m.Calendar = c.timing()
}

func (c CalendarTiming) newTime() *pb.NewTime {
	due := &pb.NewTime{}
	if c.Start != nil {
		due = c.Start.newTime()
	}
	due.Calendar = c.timing()
	return due
}

// TTL expires the message if it stays ready for longer than d, from 1 ms to 10 years.
func TTL(d time.Duration) PublishOption {
	return publishOption(func(m *pb.PublishMessage) { m.Timing.TtlMs = new(millis(d)) })
}

// ExpiresAt expires the message at t, which must be within 10 years of now, unless it is leased. It must be after the
// due time that [Delay] or [DueAt] sets.
func ExpiresAt(t time.Time) PublishOption {
	return publishOption(func(m *pb.PublishMessage) { m.Timing.ExpiresAtMs = new(t.UnixMilli()) })
}

// Headers adds to the headers of earlier options. A message can have up to 256, with a total size of at most 64 KiB.
func Headers(headers map[string]string) PublishOption {
	return publishOption(func(m *pb.PublishMessage) {
		if m.Message.Headers == nil {
			m.Message.Headers = make(map[string]string, len(headers))
		}
		maps.Copy(m.Message.Headers, headers)
	})
}

// Priority sets the priority. Higher priorities are delivered first, and the default is 0.
func Priority(priority uint8) PublishOption {
	return publishOption(func(m *pb.PublishMessage) { m.Message.Priority = uint32(priority) })
}

// ContentType sets the MIME type of the body.
func ContentType(mime string) PublishOption {
	return publishOption(func(m *pb.PublishMessage) { m.Message.ContentType = mime })
}

// CorrelationID sets the ID that associates a reply with its request.
func CorrelationID(id string) PublishOption {
	return publishOption(func(m *pb.PublishMessage) { m.Message.CorrelationId = id })
}

// ReplyTo names the queue for replies.
func ReplyTo(queue string) PublishOption {
	return publishOption(func(m *pb.PublishMessage) { m.Message.ReplyTo = queue })
}

// Group sets the ordering group. By default, the messages of a group are delivered in order, one at a time.
func Group(name string) PublishOption {
	return publishOption(func(m *pb.PublishMessage) { m.Group = name })
}

// DedupeID drops the message if the queue received the same ID within its [DedupeWindow]. See [Published.Duplicate].
func DedupeID(id string) PublishOption {
	return publishOption(func(m *pb.PublishMessage) { m.DedupeId = id })
}

// Unique makes [DedupeID] suppress duplicates for exactly as long as the message is in the queue.
func Unique() PublishOption {
	return publishOption(func(m *pb.PublishMessage) { m.Unique = true })
}

// ConflictAction is the action to take if a message with the same [ID] is waiting in the queue.
type ConflictAction string

// The actions for [OnConflict].
const (
	Keep           ConflictAction = "keep"             // Discard the new message.
	Replace        ConflictAction = "replace"          // Replace the content and the due time.
	ReplaceBody    ConflictAction = "replace_body"     // Replace the content and keep the due time.
	ReplaceDueTime ConflictAction = "replace_due_time" // Replace the due time and keep the content.
)

// OnConflict sets the action to take if a message with the same [ID] is waiting. It excludes [DedupeID].
func OnConflict(action ConflictAction) PublishOption {
	return publishOption(func(m *pb.PublishMessage) {
		conflictRule(m).Action = enumValue[pb.ConflictAction]("CONFLICT_ACTION_", action)
	})
}

// MaxWait limits how long [Replace] and [ReplaceDueTime] can postpone a message, measured from its first publish. It
// must be at least the [Delay] and at most 10 years.
func MaxWait(d time.Duration) PublishOption {
	return publishOption(func(m *pb.PublishMessage) { conflictRule(m).MaxWaitMs = millis(d) })
}

func conflictRule(m *pb.PublishMessage) *pb.OnConflict {
	if m.OnConflict == nil {
		m.OnConflict = &pb.OnConflict{}
	}
	return m.OnConflict
}

func newPublishMessage(routingKey string, body []byte, opts []PublishOption) (*pb.PublishMessage, error) {
	m := &pb.PublishMessage{RoutingKey: routingKey, Message: &pb.Message{Body: body}, Timing: &pb.Timing{}}
	for _, option := range opts {
		earlier := m.Timing.Visible
		option.applyTo(m)

		// Both options set the same field, so the server would see only the last.
		if earlier != nil && reflect.TypeOf(earlier) != reflect.TypeOf(m.Timing.Visible) {
			return nil, newError(ErrInvalidArgument, "Delay and DueAt cannot be combined; remove one of them")
		}
	}
	return m, nil
}
