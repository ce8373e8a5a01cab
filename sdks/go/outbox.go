package dwell

import (
	"cmp"
	"context"
	"regexp"
)

// Outbox writes publishes, recalls and reschedules to a table in the application's PostgreSQL database, as part of the
// caller's transaction. They take effect only if the transaction commits: the relay, `dwell outbox`, then applies each
// row once. An Outbox needs no connection to Dwell, and is as safe for concurrent use as its transaction.
//
// Each call runs one INSERT, which needs USAGE on the schema and INSERT on its table "outbox". A call has no result,
// because nothing is known until the row is relayed. It returns [ErrInvalidArgument] without running the statement if
// its arguments do not fit in a row. Any other error is the driver's, unchanged. That includes the table's refusal of a
// value that is out of range, which aborts the transaction.
type Outbox struct {
	execute func(ctx context.Context, statement, row string) error
	schema  string
}

// OutboxOption is an option for [NewOutbox].
type OutboxOption struct{ schema string }

// OutboxSchema names the PostgreSQL schema of the outbox, with 1 to 63 lowercase letters, digits and underscores. The
// default is "dwell".
func OutboxSchema(name string) OutboxOption { return OutboxOption{schema: name} }

var schemaName = regexp.MustCompile(`^[a-z0-9_]{1,63}$`)

// NewOutbox returns an outbox that writes with execute, which is a method of an open transaction: tx.ExecContext with
// database/sql, or tx.Exec with pgx.
func NewOutbox[R any](execute func(ctx context.Context, sql string, args ...any) (R, error), opts ...OutboxOption) *Outbox {
	o := &Outbox{schema: "dwell"}
	for _, option := range opts {
		o.schema = option.schema
	}
	o.execute = func(ctx context.Context, statement, row string) error {
		_, err := execute(ctx, statement, row)
		return err
	}
	return o
}

// Queue returns a handle that writes rows for the named queue. The rows wait in the outbox until the queue exists.
func (o *Outbox) Queue(name string) *OutboxQueue { return &OutboxQueue{outbox: o, name: name} }

// Exchange returns a handle that writes rows for the named exchange. The rows wait in the outbox until it exists.
func (o *Outbox) Exchange(name string) *OutboxExchange { return &OutboxExchange{outbox: o, name: name} }

func (o *Outbox) insert(ctx context.Context, row outboxRow) error {
	if !schemaName.MatchString(o.schema) {
		return newError(ErrInvalidArgument, "OutboxSchema must have 1 to 63 lowercase letters, digits and underscores (got %q)", o.schema)
	}
	statement, parameter, err := row.statement(o.schema)
	if err != nil {
		return err
	}
	return o.execute(ctx, statement, parameter)
}

// OutboxQueue is the counterpart of [Queue] in an [Outbox].
type OutboxQueue struct {
	outbox *Outbox
	name   string
}

// Publish writes a row that publishes a message, with the same options and trace context as [Queue.Publish]. A [Delay]
// counts from the insert.
func (q *OutboxQueue) Publish(ctx context.Context, body []byte, opts ...PublishOption) error {
	return q.outbox.Exchange("").Publish(ctx, q.name, body, opts...)
}

// PublishJob writes a row that publishes a job as JSON with its kind. See [OutboxQueue.Publish].
func (q *OutboxQueue) PublishJob(ctx context.Context, job Job, opts ...PublishOption) error {
	encoded, err := EncodeJob(job, opts...)
	if err != nil {
		return err
	}
	return q.Publish(ctx, encoded.Body, encoded.Options...)
}

// Recall writes a row that removes the messages with an ID. The relay may apply it after a message has become due, so
// the handler must still check that its work is wanted.
func (q *OutboxQueue) Recall(ctx context.Context, id ID) error {
	return q.mutate(ctx, outboxRow{Action: "recall"}, id)
}

// Reschedule writes a row that changes the due time of the messages with an ID. A [Delay] counts from the insert. Like a
// recall, it can come too late.
func (q *OutboxQueue) Reschedule(ctx context.Context, id ID, due DueTime) error {
	if due == nil {
		return newError(ErrInvalidArgument, "due must be a Delay, a DueAt or a CalendarTiming (got nil)")
	}
	m, err := newPublishMessage(q.name, nil, []PublishOption{due})
	if err != nil {
		return err
	}

	row := outboxRow{Action: "reschedule"}
	if err := row.setTiming(m); err != nil {
		return err
	}
	return q.mutate(ctx, row, id)
}

func (q *OutboxQueue) mutate(ctx context.Context, row outboxRow, id ID) error {
	if q.name == "" || id == "" {
		return newError(ErrInvalidArgument, "a %s needs a queue name and an ID (got %q and %q)", row.Action, q.name, id)
	}
	row.Queue = q.name
	row.MessageID = string(id)
	return q.outbox.insert(ctx, row)
}

// OutboxExchange is the counterpart of [Exchange] in an [Outbox].
type OutboxExchange struct {
	outbox *Outbox
	name   string
}

// Publish writes a row that publishes a message to all matching queues. If none matches when the row is relayed, the row
// moves to the table "outbox_failed". See [OutboxQueue.Publish].
func (e *OutboxExchange) Publish(ctx context.Context, routingKey string, body []byte, opts ...PublishOption) error {
	if cmp.Or(e.name, routingKey) == "" {
		return newError(ErrInvalidArgument, "the queue name must not be empty")
	}
	m, err := prepare(ctx, e.name, routingKey, body, opts)
	if err != nil {
		return err
	}

	row, err := publishRow(m)
	if err != nil {
		return err
	}
	return e.outbox.insert(ctx, row)
}
