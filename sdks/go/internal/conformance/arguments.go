package main

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"dwell.example/dwell"
	pb "dwell.example/dwell/dwellv1"
)

// arguments holds the fields of an operation that have not been read yet.
type arguments map[string]json.RawMessage

// take removes an argument and returns its value, or the zero value if it is absent.
func take[T any](args arguments, name string) (value T) {
	if raw, ok := args[name]; ok {
		delete(args, name)
		if err := json.Unmarshal(raw, &value); err != nil {
			panic(fmt.Sprintf("argument %q: %v", name, err))
		}
	}
	return value
}

// option appends an option to list if the argument is present.
func option[T, O any](list *[]O, args arguments, name string, build func(T) O) {
	if value := take[*T](args, name); value != nil {
		*list = append(*list, build(*value))
	}
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

func inSeconds[O any](build func(time.Duration) O) func(float64) O {
	return func(s float64) O { return build(seconds(s)) }
}

func (a arguments) text(name string) string            { return take[string](a, name) }
func (a arguments) duration(name string) time.Duration { return seconds(take[float64](a, name)) }

func (a arguments) failure() error {
	if text := a.text("with_error"); text != "" {
		return errors.New(text)
	}
	return nil
}

func decodeBody(text string) []byte {
	digits, binary := strings.CutPrefix(text, "hex:")
	if !binary {
		return []byte(text)
	}
	body, err := hex.DecodeString(digits)
	if err != nil {
		panic(err)
	}
	return body
}

func encodeBody(body []byte) string {
	if utf8.Valid(body) {
		return string(body)
	}
	return "hex:" + hex.EncodeToString(body)
}

func (a arguments) dueTime() dwell.DueTime {
	start := a.start()
	calendar := take[arguments](a, "calendar")
	if calendar == nil {
		return start
	}
	return dwell.CalendarTiming{
		Name: calendar.text("name"), TimeZone: calendar.text("time_zone"), Start: start,
		WorkingTime: seconds(take[float64](calendar, "working_time")), WorkingDays: take[uint32](calendar, "working_days"),
	}
}

// optionalMillis returns a time in Unix milliseconds, or nil if it is zero.
func optionalMillis(t time.Time) any {
	if t.IsZero() {
		return nil
	}
	return t.UnixMilli()
}

func (a arguments) start() dwell.DueTime {
	if at := take[*int64](a, "due_at"); at != nil {
		return dwell.DueAt(time.UnixMilli(*at))
	}
	if delay := take[*float64](a, "delay"); delay != nil {
		return dwell.Delay(seconds(*delay))
	}
	return nil
}

func (a arguments) publishOptions() (list []dwell.PublishOption) {
	if due := a.dueTime(); due != nil {
		list = append(list, due)
	}
	// A delay is left only if the scenario also sets due_at.
	option(&list, a, "delay", func(s float64) dwell.PublishOption { return dwell.Delay(seconds(s)) })
	if take[bool](a, "unique") {
		list = append(list, dwell.Unique())
	}
	option(&list, a, "id", func(id dwell.ID) dwell.PublishOption { return id })
	option(&list, a, "ttl", inSeconds(dwell.TTL))
	option(&list, a, "expires_at", func(ms int64) dwell.PublishOption { return dwell.ExpiresAt(time.UnixMilli(ms)) })
	option(&list, a, "headers", dwell.Headers)
	option(&list, a, "priority", dwell.Priority)
	option(&list, a, "content_type", dwell.ContentType)
	option(&list, a, "correlation_id", dwell.CorrelationID)
	option(&list, a, "reply_to", dwell.ReplyTo)
	option(&list, a, "group", dwell.Group)
	option(&list, a, "dedupe_id", dwell.DedupeID)
	option(&list, a, "on_conflict", dwell.OnConflict)
	option(&list, a, "max_wait", inSeconds(dwell.MaxWait))
	return list
}

func (a arguments) queueSettings() (list []dwell.QueueSetting) {
	rate := func(r map[string]float64) dwell.Rate {
		return dwell.Rate{Count: uint32(r["count"]), Interval: seconds(r["interval"]), Burst: uint32(r["burst"])}
	}
	option(&list, a, "version", dwell.Version)
	option(&list, a, "attempts_max", dwell.AttemptsMax)
	option(&list, a, "dead_letter", dwell.DeadLetter)
	option(&list, a, "backoff", inSeconds(dwell.FixedBackoff))
	option(&list, a, "lease_timeout", inSeconds(dwell.LeaseTimeout))
	option(&list, a, "work_timeout", inSeconds(dwell.WorkTimeout))
	option(&list, a, "default_delay", inSeconds(dwell.DefaultDelay))
	option(&list, a, "message_ttl", inSeconds(dwell.MessageTTL))
	option(&list, a, "messages_max", dwell.MessagesMax)
	option(&list, a, "priority_max", dwell.PriorityMax)
	option(&list, a, "concurrency_max", dwell.ConcurrencyMax)
	option(&list, a, "group_concurrency_max", dwell.GroupConcurrencyMax)
	option(&list, a, "round_robin", dwell.RoundRobin)
	option(&list, a, "paused", dwell.Paused)
	option(&list, a, "history", dwell.RecordHistory)
	option(&list, a, "failed", func(keep bool) dwell.QueueSetting { return dwell.DiscardFailed(!keep) })
	option(&list, a, "overflow", func(name string) dwell.QueueSetting {
		return dwell.Overflow(pb.Overflow(pb.Overflow_value["OVERFLOW_"+strings.ToUpper(name)]))
	})
	option(&list, a, "rate_limit", func(r map[string]float64) dwell.QueueSetting { return dwell.RateLimit(rate(r)) })
	option(&list, a, "group_rate_limit", func(r map[string]float64) dwell.QueueSetting { return dwell.GroupRateLimit(rate(r)) })
	return list
}
