package dwell

import (
	"encoding/hex"
	"encoding/json/v2"
	"fmt"
	"reflect"
	"strings"
	"time"

	pb "dwell.example/dwell/dwellv1"
)

// outboxRow is a row of the outbox table, with values in PostgreSQL's text formats. A zero field is omitted.
type outboxRow struct {
	Action        string            `json:"action"`
	Queue         string            `json:"queue"`
	Exchange      string            `json:"exchange"`
	RoutingKey    string            `json:"routing_key"`
	MessageID     string            `json:"message_id"`
	Body          string            `json:"body"`
	Headers       map[string]string `json:"headers"`
	ContentType   string            `json:"content_type"`
	CorrelationID string            `json:"correlation_id"`
	ReplyTo       string            `json:"reply_to"`
	Priority      uint32            `json:"priority"`
	GroupKey      string            `json:"group_key"`
	DedupeID      string            `json:"dedupe_id"`
	IsUnique      bool              `json:"is_unique"`
	OnConflict    string            `json:"on_conflict"`
	MaxWait       string            `json:"max_wait"`
	Delay         string            `json:"delay"`
	DueAt         string            `json:"due_at"`
	TTL           string            `json:"ttl"`
	ExpiresAt     string            `json:"expires_at"`
	Calendar      string            `json:"calendar"`
	TimeZone      string            `json:"time_zone"`
	WorkingTime   string            `json:"working_time"`
	WorkingDays   uint32            `json:"working_days"`
}

func publishRow(m *pb.PublishMessage) (outboxRow, error) {
	row := outboxRow{
		Action:        "publish",
		MessageID:     m.Message.MessageId,
		ContentType:   m.Message.ContentType,
		CorrelationID: m.Message.CorrelationId,
		ReplyTo:       m.Message.ReplyTo,
		Priority:      m.Message.Priority,
		GroupKey:      m.Group,
		DedupeID:      m.DedupeId,
		IsUnique:      m.Unique,
	}
	if m.Exchange == "" {
		row.Queue = m.RoutingKey
	} else {
		row.Exchange = m.Exchange
		row.RoutingKey = m.RoutingKey
	}

	if len(m.Message.Body) > 0 {
		row.Body = `\x` + hex.EncodeToString(m.Message.Body)
	}
	if len(m.Message.Headers) > 0 {
		row.Headers = m.Message.Headers
	}

	if rule := m.OnConflict; rule != nil {
		if rule.Action <= pb.ConflictAction_CONFLICT_ACTION_UNSPECIFIED {
			return row, newError(ErrInvalidArgument, "OnConflict must be Keep, Replace, ReplaceBody or ReplaceDueTime, and MaxWait needs it")
		}
		row.OnConflict = enumName(rule.Action, "CONFLICT_ACTION_")
		if rule.MaxWaitMs != 0 {
			row.MaxWait = sqlInterval(rule.MaxWaitMs)
		}
	}

	err := row.setTiming(m)
	return row, err
}

func (r *outboxRow) setTiming(m *pb.PublishMessage) error {
	switch due := m.Timing.Visible.(type) {
	case *pb.Timing_DelayMs:
		// The table would accept a negative delay, which a direct call does not.
		if err := nonNegative("Delay", time.Duration(due.DelayMs)*time.Millisecond); err != nil {
			return err
		}
		r.Delay = sqlInterval(due.DelayMs)
	case *pb.Timing_DueAtMs:
		r.DueAt = sqlTime(due.DueAtMs)
	}

	if ttl := m.Timing.TtlMs; ttl != nil {
		r.TTL = sqlInterval(*ttl)
	}
	if expiresAt := m.Timing.ExpiresAtMs; expiresAt != nil {
		r.ExpiresAt = sqlTime(*expiresAt)
	}

	if calendar := m.Calendar; calendar != nil {
		if calendar.Name == "" {
			return newError(ErrInvalidArgument, "CalendarTiming.Name must not be empty")
		}
		r.Calendar = calendar.Name
		r.TimeZone = calendar.TimeZone
		r.WorkingDays = calendar.WorkingDays
		if calendar.WorkingTimeMs != 0 {
			r.WorkingTime = sqlInterval(calendar.WorkingTimeMs)
		}
	}
	return nil
}

// statement returns the INSERT and its only parameter. PostgreSQL converts the JSON values to the types of the columns,
// so the driver has to pass only text.
func (r outboxRow) statement(schema string) (sql, parameter string, err error) {
	// Unlike version 1, this encoder refuses invalid UTF-8 instead of replacing it.
	encoded, err := json.Marshal(r, json.OmitZeroStructFields(true), json.Deterministic(true))
	if err != nil {
		return "", "", newError(ErrInvalidArgument, "strings must be valid UTF-8: %v", err).because(err)
	}

	var columns []string
	for field, value := range reflect.ValueOf(r).Fields() {
		if !value.IsZero() {
			columns = append(columns, field.Tag.Get("json"))
		}
	}

	const format = `INSERT INTO "%[1]s".outbox (%[2]s) SELECT %[2]s ` +
		`FROM jsonb_populate_record(NULL::"%[1]s".outbox, CAST(CAST($1 AS text) AS jsonb))`
	return fmt.Sprintf(format, schema, strings.Join(columns, ", ")), string(encoded), nil
}

func sqlInterval(ms int64) string { return fmt.Sprintf("%d milliseconds", ms) }

func sqlTime(ms int64) string { return time.UnixMilli(ms).UTC().Format("2006-01-02T15:04:05.000Z") }
