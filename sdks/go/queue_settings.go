package dwell

import (
	"reflect"
	"slices"
	"strings"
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

// PushSettings describes the HTTP endpoint of a queue.
type PushSettings struct {
	URL           string        // must be permitted by the server's push_allow setting; its query cannot be read back
	Concurrency   uint32        // requests in progress, at most 1,000; defaults to 16
	Timeout       time.Duration // for each request, from 100 ms to 30 minutes; defaults to 30 seconds
	Format        pb.PushFormat // defaults to [PushFormatEnvelope]
	RetryAfterMax time.Duration // the limit on Retry-After, at most 7 days; defaults to 1 hour

	// Secret signs the requests. It is "whsec_" followed by 24 to 64 bytes in base64, and cannot be read back. If it is
	// empty, the queue keeps its secret. If it has none, the server generates one: see [Queue.PushSecret]. Declare
	// returns [ErrAlreadyExists] if the queue has the same [Version] and another secret.
	Secret string
	// KeepPreviousSecret makes the replaced secret sign too. Set it to start a rotation, and clear it to end one.
	KeepPreviousSecret bool
	// TakeOwnership makes the caller of Update the owner even if the URL is unchanged, which restarts a suspended push.
	TakeOwnership bool
	// Unsigned sends requests without a signature. It cannot be combined with Secret.
	Unsigned bool

	// Headers holds the HTTP headers of every request, such as the endpoint's credential. The values cannot be read
	// back. An empty value keeps the current one, unless the URL changes.
	Headers map[string]string
	// MessageHeaders names the HTTP headers that a message may set with "dwell-push-header-NAME".
	MessageHeaders []string
}

// String returns the URL without its query, so that printing the settings reveals no credential.
func (p PushSettings) String() string {
	start, _, _ := strings.Cut(p.URL, "?")
	return start
}

// GoString is like String, for the verb %#v.
func (p PushSettings) GoString() string { return p.String() }

// The formats of a push request's body.
const (
	PushFormatRaw      = pb.PushFormat_PUSH_FORMAT_RAW      // The message's body, unchanged.
	PushFormatEnvelope = pb.PushFormat_PUSH_FORMAT_ENVELOPE // A JSON object that contains the message.
)

// Push makes the cluster post each due message to a URL. A 2xx response acknowledges the message, and any other result
// is a failed attempt. It requires read permission on the queue. The zero value stops pushing and deletes the secrets.
func Push(p PushSettings) QueueSetting {
	return QueueSetting{"push", func(d *declaration) {
		if d.Settings.Push = nil; !reflect.ValueOf(p).IsZero() {
			d.Settings.Push = &pb.PushSettings{
				Url: p.URL, Concurrency: p.Concurrency, TimeoutMs: millis(p.Timeout), Format: p.Format,
				RetryAfterMaxMs: millis(p.RetryAfterMax), Secret: p.Secret, KeepPreviousSecret: p.KeepPreviousSecret,
				TakeOwnership: p.TakeOwnership, Unsigned: p.Unsigned, Headers: p.Headers, MessageHeaders: p.MessageHeaders,
			}
		}
	}}
}
