package dwell

import (
	"slices"
	"time"

	pb "dwell.example/dwell/dwellv1"
)

// QueueSetting is one setting for [Queue.Declare] or [Queue.Update]. A zero argument selects the default, which
// disables the feature unless stated otherwise.
type QueueSetting struct {
	field string
	apply func(*pb.QueueSettings)
}

func buildSettings(settings []QueueSetting) (values *pb.QueueSettings, fields []string) {
	values = &pb.QueueSettings{}
	for _, setting := range settings {
		if setting.apply == nil {
			continue
		}
		if setting.apply(values); !slices.Contains(fields, setting.field) {
			fields = append(fields, setting.field)
		}
	}
	return values, fields
}

// AttemptsMax limits the delivery attempts of a message. After the last one, it is dead-lettered or kept as failed.
func AttemptsMax(count uint32) QueueSetting {
	return QueueSetting{"attempts_max", func(s *pb.QueueSettings) { s.AttemptsMax = count }}
}

// DeadLetter names the queue that receives rejected, exhausted and expired messages.
func DeadLetter(queue string) QueueSetting {
	return QueueSetting{"dead_letter", func(s *pb.QueueSettings) {
		if s.DeadLetter = nil; queue != "" {
			s.DeadLetter = &pb.DeadLetter{RoutingKey: &queue}
		}
	}}
}

// KeepFailed limits the age and total size of the rejected and exhausted messages that are kept for [Queue.Retry]. The
// defaults are 7 days and 256 MiB. It cannot be combined with [DeadLetter].
func KeepFailed(retention time.Duration, bytesMax uint64) QueueSetting {
	return QueueSetting{"failed", func(s *pb.QueueSettings) {
		s.Failed = &pb.FailedSettings{RetentionMs: millis(retention), BytesMax: bytesMax}
	}}
}

// DiscardFailed drops rejected and exhausted messages instead of keeping them. It replaces [KeepFailed], and cannot be
// combined with [DeadLetter].
func DiscardFailed(enabled bool) QueueSetting {
	return QueueSetting{"failed", func(s *pb.QueueSettings) {
		if s.Failed = nil; enabled {
			s.Failed = &pb.FailedSettings{Discard: true}
		}
	}}
}

// FixedBackoff delays every retry by d, from 1 ms to 10 years.
func FixedBackoff(d time.Duration) QueueSetting {
	return backoffSetting(pb.BackoffKind_BACKOFF_KIND_FIXED, d, 0)
}

// ExponentialBackoff delays the first retry by base, and doubles the delay for each further retry up to limit.
func ExponentialBackoff(base, limit time.Duration) QueueSetting {
	return backoffSetting(pb.BackoffKind_BACKOFF_KIND_EXPONENTIAL, base, limit)
}

func backoffSetting(kind pb.BackoffKind, base, limit time.Duration) QueueSetting {
	return QueueSetting{"backoff", func(s *pb.QueueSettings) {
		if s.Backoff = nil; base != 0 || limit != 0 {
			s.Backoff = &pb.Backoff{Kind: kind, BaseMs: millis(base), CapMs: millis(limit)}
		}
	}}
}

// LeaseTimeout is the time to settle a message from [Queue.Receive], from 100 ms to 24 hours. The default is 30 seconds.
func LeaseTimeout(d time.Duration) QueueSetting {
	return QueueSetting{"lease_timeout_ms", func(s *pb.QueueSettings) { s.LeaseTimeoutMs = millis(d) }}
}

// WorkTimeout is the time for a worker or consumer to settle a message, from 100 ms to 10 years.
func WorkTimeout(d time.Duration) QueueSetting {
	return QueueSetting{"work_timeout_ms", func(s *pb.QueueSettings) { s.WorkTimeoutMs = millis(d) }}
}

// DefaultDelay delays messages that are published without a due time, by at most 10 years.
func DefaultDelay(d time.Duration) QueueSetting {
	return QueueSetting{"default_delay_ms", func(s *pb.QueueSettings) { s.DefaultDelayMs = millis(d) }}
}

// MessageTTL expires messages that stay ready for longer than d, which is at most 10 years.
func MessageTTL(d time.Duration) QueueSetting {
	return QueueSetting{"message_ttl_ms", func(s *pb.QueueSettings) { s.MessageTtlMs = millis(d) }}
}

// IdleTTL deletes the queue once it has been empty and unused for d, which is at most 10 years.
func IdleTTL(d time.Duration) QueueSetting {
	return QueueSetting{"idle_ttl_ms", func(s *pb.QueueSettings) { s.IdleTtlMs = millis(d) }}
}

// DedupeWindow is the time for which the queue remembers a [DedupeID], at most 7 days. The default is 5 minutes.
func DedupeWindow(d time.Duration) QueueSetting {
	return QueueSetting{"dedupe_window_ms", func(s *pb.QueueSettings) { s.DedupeWindowMs = millis(d) }}
}

// MessagesMax limits the number of messages, including scheduled and leased ones.
func MessagesMax(count uint64) QueueSetting {
	return QueueSetting{"messages_max", func(s *pb.QueueSettings) { s.MessagesMax = count }}
}

// BytesMax limits the total size of message bodies and headers.
func BytesMax(size uint64) QueueSetting {
	return QueueSetting{"bytes_max", func(s *pb.QueueSettings) { s.BytesMax = size }}
}

// OverflowAction is the action to take when a message arrives at a full queue.
type OverflowAction int32

// The actions for [Overflow].
const (
	RejectNew      = OverflowAction(pb.Overflow_OVERFLOW_REJECT)           // Fail with [ErrQueueFull] (the default).
	DropHead       = OverflowAction(pb.Overflow_OVERFLOW_DROP_HEAD)        // Drop the first ready message.
	DeadLetterHead = OverflowAction(pb.Overflow_OVERFLOW_DEAD_LETTER_HEAD) // Dead-letter the first ready message.
)

// Overflow sets the action to take at [MessagesMax] or [BytesMax].
func Overflow(action OverflowAction) QueueSetting {
	return QueueSetting{"overflow", func(s *pb.QueueSettings) { s.Overflow = pb.Overflow(action) }}
}

// PriorityMax caps message priorities. The default is 255, and 0 disables priorities. The setting is immutable.
func PriorityMax(priority uint8) QueueSetting {
	return QueueSetting{"priority_max", func(s *pb.QueueSettings) { s.PriorityMax = new(uint32(priority)) }}
}

// SingleActiveConsumer sends all messages to one consumer until its session ends. The setting is immutable.
func SingleActiveConsumer(enabled bool) QueueSetting {
	return QueueSetting{"single_active_consumer", func(s *pb.QueueSettings) { s.SingleActiveConsumer = enabled }}
}

// Paused stops or resumes deliveries.
func Paused(paused bool) QueueSetting {
	return QueueSetting{"paused", func(s *pb.QueueSettings) { s.Paused = paused }}
}

// Rate is a token bucket that limits deliveries, including retries.
type Rate struct {
	Count    uint32        // deliveries per interval, from 1 to 1,000,000
	Interval time.Duration // from 100 ms to 31 days
	Burst    uint32        // deliveries allowed at once after an idle period; defaults to 1
}

func (r Rate) proto() *pb.RateLimit {
	if r == (Rate{}) {
		return nil
	}
	return &pb.RateLimit{Count: r.Count, IntervalMs: millis(r.Interval), Burst: r.Burst}
}

// RateLimit limits the rate of deliveries across all consumers.
func RateLimit(rate Rate) QueueSetting {
	return QueueSetting{"rate_limit", func(s *pb.QueueSettings) { s.RateLimit = rate.proto() }}
}

// GroupRateLimit limits the rate of deliveries for each [Group].
func GroupRateLimit(rate Rate) QueueSetting {
	return QueueSetting{"group_rate_limit", func(s *pb.QueueSettings) { s.GroupRateLimit = rate.proto() }}
}

// ConcurrencyMax limits the messages that are leased at a time across all consumers, to at most 1,000,000.
func ConcurrencyMax(count uint32) QueueSetting {
	return QueueSetting{"concurrency_max", func(s *pb.QueueSettings) { s.ConcurrencyMax = count }}
}

// GroupConcurrencyMax limits the messages of each [Group] that are leased at a time. The default is 1.
func GroupConcurrencyMax(count uint32) QueueSetting {
	return QueueSetting{"group_concurrency_max", func(s *pb.QueueSettings) { s.GroupConcurrencyMax = count }}
}

// RoundRobin makes groups take turns.
func RoundRobin(enabled bool) QueueSetting {
	return QueueSetting{"round_robin", func(s *pb.QueueSettings) { s.RoundRobin = enabled }}
}

// RecordHistory enables or disables [Queue.History]. It is enabled by default.
func RecordHistory(enabled bool) QueueSetting {
	return QueueSetting{"history", func(s *pb.QueueSettings) {
		if s.History = nil; !enabled {
			s.History = &pb.HistorySettings{Disabled: true}
		}
	}}
}
