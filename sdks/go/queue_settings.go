package dwell

import (
	"slices"
	"time"

	pb "dwell.example/dwell/dwellv1"
)

// This file has the compound settings. The scalar ones are generated.

// QueueSetting is one setting for [Queue.Declare] or [Queue.Update]. A zero argument selects the default, which
// disables the feature unless stated otherwise.
type QueueSetting struct {
	field string
	apply func(*declaration)
}

type declaration = pb.DeclareQueueRequest

func (q *Queue) declaration(settings []QueueSetting) (d *declaration, fields []string) {
	d = &declaration{Queue: q.name, Settings: &pb.QueueSettings{}}
	for _, setting := range settings {
		if setting.apply == nil {
			continue
		}
		if setting.apply(d); !slices.Contains(fields, setting.field) {
			fields = append(fields, setting.field)
		}
	}
	return d, fields
}

// Version numbers a declaration, and defaults to 0. Raise it whenever you change the settings. See [Queue.Declare].
func Version(version uint32) QueueSetting {
	return QueueSetting{"version", func(d *declaration) { d.Version = version }}
}

// DeadLetter names the queue that receives rejected, exhausted and expired messages.
func DeadLetter(queue string) QueueSetting {
	return QueueSetting{"dead_letter", func(d *declaration) {
		if d.Settings.DeadLetter = nil; queue != "" {
			d.Settings.DeadLetter = &pb.DeadLetter{RoutingKey: &queue}
		}
	}}
}

// KeepFailed limits the age and total size of the rejected and exhausted messages that are kept for [Queue.Retry]. The
// defaults are 7 days and 256 MiB. It cannot be combined with [DeadLetter].
func KeepFailed(retention time.Duration, bytesMax uint64) QueueSetting {
	return QueueSetting{"failed", func(d *declaration) {
		d.Settings.Failed = &pb.FailedSettings{RetentionMs: millis(retention), BytesMax: bytesMax}
	}}
}

// DiscardFailed drops rejected and exhausted messages instead of keeping them. It replaces [KeepFailed], and cannot be
// combined with [DeadLetter].
func DiscardFailed(enabled bool) QueueSetting {
	return QueueSetting{"failed", func(d *declaration) {
		if d.Settings.Failed = nil; enabled {
			d.Settings.Failed = &pb.FailedSettings{Discard: true}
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
	return QueueSetting{"backoff", func(d *declaration) {
		if d.Settings.Backoff = nil; base != 0 || limit != 0 {
			d.Settings.Backoff = &pb.Backoff{Kind: kind, BaseMs: millis(base), CapMs: millis(limit)}
		}
	}}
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
	return QueueSetting{"rate_limit", func(d *declaration) { d.Settings.RateLimit = rate.proto() }}
}

// GroupRateLimit limits the rate of deliveries for each [Group].
func GroupRateLimit(rate Rate) QueueSetting {
	return QueueSetting{"group_rate_limit", func(d *declaration) { d.Settings.GroupRateLimit = rate.proto() }}
}

// RecordHistory enables or disables [Queue.History]. It is enabled by default.
func RecordHistory(enabled bool) QueueSetting {
	return QueueSetting{"history", func(d *declaration) {
		if d.Settings.History = nil; !enabled {
			d.Settings.History = &pb.HistorySettings{Disabled: true}
		}
	}}
}
