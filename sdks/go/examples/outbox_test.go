package examples

import (
	"database/sql"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	"dwell.example/dwell"
	"dwell.example/dwell/dwelltest"
	"dwell.example/dwell/examples/internal/pgtest"
)

var databaseURL string

func TestMain(m *testing.M) {
	pgtest.Run(m, &databaseURL)
}

// The shop covers pgx's own interface. This test uses database/sql, with the least privileges.
func TestOutboxRowsArriveWithEveryOption(t *testing.T) {
	t.Parallel()
	monday := time.Date(2030, time.January, 7, 0, 0, 0, 0, time.UTC)
	ctx, server := t.Context(), dwelltest.Start(t, &dwelltest.Options{StartAt: monday})

	jobs := server.Client.Queue("jobs")
	equal(t, jobs.Declare(ctx, dwell.DedupeWindow(time.Minute)), nil)
	events := server.Client.Exchange("events")
	equal(t, events.Declare(ctx, dwell.ExchangeDirect, nil), nil)
	equal(t, events.Bind(ctx, dwell.Binding{Queue: "jobs", RoutingKey: "paid"}), nil)
	office := dwell.WeeklyPeriod{Days: []time.Weekday{time.Monday, time.Tuesday}, Start: "09:00", End: "17:00"}
	equal(t, server.Client.Calendar("office").Declare(ctx, dwell.CalendarDefinition{Weekly: []dwell.WeeklyPeriod{office}}), nil)

	db, err := sql.Open("pgx", databaseURL)
	equal(t, err, nil)
	defer db.Close()
	_, err = db.ExecContext(ctx, "CREATE ROLE shop; GRANT USAGE ON SCHEMA dwell TO shop; GRANT INSERT ON dwell.outbox TO shop")
	equal(t, err, nil)

	tx, outbox := begin(t, db)
	equal(t, outbox.Queue("jobs").Publish(ctx, nil, dwell.ID("rolled back")), nil)
	equal(t, tx.Rollback(), nil)

	tx, outbox = begin(t, db)
	rows := outbox.Queue("jobs")
	publish := func(id dwell.ID, opts ...dwell.PublishOption) {
		t.Helper()
		equal(t, rows.Publish(ctx, []byte("\x00\xff\\"), append(opts, id)...), nil)
	}
	publish("properties", dwell.Headers(map[string]string{"note": `Zoë's "\"`}), dwell.ContentType("image/png"),
		dwell.CorrelationID("c"), dwell.ReplyTo("replies"), dwell.Priority(3), dwell.Group("g"),
		dwell.DueAt(monday.Add(time.Hour)), dwell.ExpiresAt(monday.Add(2*time.Hour)))
	publish("ttl", dwell.Delay(1500*time.Millisecond), dwell.TTL(time.Minute))
	publish("unique", dwell.DedupeID("d"), dwell.Unique())
	publish("debounced", dwell.Delay(time.Hour), dwell.OnConflict(dwell.Replace), dwell.MaxWait(time.Hour))
	publish("working time", dwell.CalendarTiming{Name: "office", TimeZone: "Europe/Vienna", WorkingTime: time.Hour})
	publish("rescheduled", dwell.Delay(time.Hour))
	equal(t, rows.Reschedule(ctx, "rescheduled", dwell.CalendarTiming{Name: "office", WorkingDays: 1, Start: dwell.Delay(10 * time.Hour)}), nil)
	publish("recalled", dwell.Delay(time.Hour))
	equal(t, rows.Recall(ctx, "recalled"), nil)
	equal(t, outbox.Exchange("events").Publish(ctx, "paid", nil, dwell.ID("routed")), nil)
	equal(t, tx.Commit(), nil)
	server.Advance(0, dwelltest.Outbox(databaseURL))

	get := func(id dwell.ID) dwell.StoredMessage {
		t.Helper()
		messages, err := jobs.Get(ctx, id)
		equal(t, err, nil)
		equal(t, len(messages), 1)
		return messages[0]
	}
	m := get("properties")
	equal(t, string(m.Body), "\x00\xff\\")
	equal(t, m.Headers["note"], `Zoë's "\"`)
	equal(t, [...]string{m.ContentType, m.CorrelationID, m.ReplyTo, m.Group}, [...]string{"image/png", "c", "replies", "g"})
	equal(t, m.Priority, 3)
	equal(t, m.DueAt.Sub(monday), time.Hour)
	equal(t, m.ExpiresAt.Sub(monday), 2*time.Hour)
	equal(t, get("ttl").DueAt.Sub(monday), 1500*time.Millisecond)
	equal(t, get("ttl").ExpiresAt.Sub(monday), 61500*time.Millisecond)
	equal(t, get("working time").DueAt.Sub(monday), 9*time.Hour)
	equal(t, get("rescheduled").DueAt.Sub(monday), 34*time.Hour)
	equal(t, get("routed").Exchange, "events")

	info, err := jobs.Describe(ctx)
	equal(t, err, nil)
	equal(t, info.Scheduled+info.Ready, 7)

	// MaxWait and Unique show only in their effect on later rows, after the deduplication window.
	server.Advance(30 * time.Minute)
	tx, outbox = begin(t, db)
	rows = outbox.Queue("jobs")
	publish("debounced", dwell.Delay(time.Hour), dwell.OnConflict(dwell.Replace), dwell.MaxWait(time.Hour))
	publish("unique", dwell.DedupeID("d"), dwell.Unique())
	equal(t, tx.Commit(), nil)
	server.Advance(0, dwelltest.Outbox(databaseURL))

	equal(t, get("debounced").DueAt.Sub(monday), time.Hour)
	equal(t, get("unique").PublishedAt.UTC(), monday)
}

func begin(t *testing.T, db *sql.DB) (*sql.Tx, *dwell.Outbox) {
	tx, err := db.BeginTx(t.Context(), nil)
	equal(t, err, nil)
	_, err = tx.ExecContext(t.Context(), "SET LOCAL ROLE shop")
	equal(t, err, nil)
	return tx, dwell.NewOutbox(tx.ExecContext)
}
