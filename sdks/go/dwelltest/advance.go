package dwelltest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

// AdvanceOption is an option for [Server.Advance].
type AdvanceOption func(*advance)

// advance holds the options of one call of [Server.Advance].
type advance struct {
	workers      []worker
	outboxURL    *string
	outboxSchema *string
	timeout      time.Duration
}

// Worker runs one of the application's workers during the advance, and waits for its queue, which must exist already.
//
// The function must handle the queue's messages until its context ends, as [dwell.example/dwell.Queue.Work] does, with
// a client of this server. Repeat the option for each worker.
func Worker(queue string, run func(ctx context.Context) error) AdvanceOption {
	return func(a *advance) { a.workers = append(a.workers, worker{queue: queue, run: run}) }
}

// Outbox relays the outbox of a PostgreSQL database during the advance. A row's delay then counts from the test's clock.
//
// Create the outbox with `dwell outbox init --apply`, and truncate it between tests, like the application's own tables.
// Tests that run in parallel need a database or an [OutboxSchema] each. An outbox that a real cluster has used is refused.
func Outbox(databaseURL string) AdvanceOption {
	return func(a *advance) { a.outboxURL = &databaseURL }
}

// OutboxSchema names the PostgreSQL schema of the [Outbox]. The default is "dwell".
func OutboxSchema(name string) AdvanceOption {
	return func(a *advance) { a.outboxSchema = &name }
}

// Timeout limits the real time that the work of one due time may take, and the time that workers may take to stop. The
// default is one minute.
func Timeout(d time.Duration) AdvanceOption {
	return func(a *advance) { a.timeout = d }
}

// Advance lets time pass, and returns once the work that became due has been done. With a duration of 0, it does only
// the work that is due now.
//
// The clock stops at every due time on the way. At each stop, Advance relays the [Outbox], and waits until every push
// queue and the queue of each [Worker] has no message that is leased or could be delivered. Schedules therefore fire,
// and retries and follow-up jobs run, each at its own time. The workers are stopped before Advance returns, so the test
// can read what they wrote without further synchronization.
//
// A handler's error or panic is an ordinary failed attempt. The test fails if a worker stops, if its queue does not
// exist, if an outbox row cannot be applied, or if a stop takes longer than the [Timeout].
func (s *Server) Advance(d time.Duration, opts ...AdvanceOption) {
	s.t.Helper()
	check(s.t, s.advance(d, opts...))
}

func (s *Server) advance(d time.Duration, opts ...AdvanceOption) error {
	a := advance{timeout: time.Minute}
	for _, option := range opts {
		option(&a)
	}
	if err := a.validate(d); err != nil {
		return err
	}

	// Ending the context stops the workers and kills the command.
	ctx, stop := context.WithCancel(s.t.Context())
	defer stop()
	workers := startWorkers(ctx, a.workers, stop)

	command := dwellCommand(ctx, a.arguments(d)...)
	command.Env = append(command.Env, "DWELL_SERVER="+s.Config.Servers[0], "DWELL_NAMESPACE="+cmp.Or(s.Config.Namespace, "default"))
	if a.outboxURL != nil {
		command.Env = append(command.Env, "DWELL_OUTBOX_DATABASE_URL="+*a.outboxURL)
	}
	var stderr bytes.Buffer
	command.Stderr = &stderr
	if err := command.Run(); err != nil {
		// The workers are not awaited, because a handler may hang. Closing the client cancels that handler's context.
		return cmp.Or(workers.failure(), fmt.Errorf("cannot advance the clock (%w): %s", err, bytes.TrimSpace(stderr.Bytes())))
	}

	stop()
	return workers.wait(a.timeout)
}

func (a *advance) validate(d time.Duration) error {
	switch {
	case d < 0:
		return fmt.Errorf("the duration must not be negative (got %v)", d)
	case a.timeout <= 0:
		return fmt.Errorf("the Timeout must be positive (got %v)", a.timeout)
	case a.outboxURL != nil && *a.outboxURL == "":
		// The relay would connect to the database that the PG* variables name.
		return errors.New("the URL of the Outbox must not be empty")
	case a.outboxURL == nil && a.outboxSchema != nil:
		return errors.New("OutboxSchema needs the option Outbox")
	}
	return nil
}

func (a *advance) arguments(d time.Duration) []string {
	args := []string{"--timeout", milliseconds(a.timeout), "--output", "json", "cluster", "time", "advance", milliseconds(d)}
	for _, w := range a.workers {
		args = append(args, "--wait-for="+w.queue)
	}
	if a.outboxURL != nil {
		args = append(args, "--outbox")
	}
	if a.outboxSchema != nil {
		args = append(args, "--schema="+*a.outboxSchema)
	}
	return args
}

// milliseconds formats a duration for the command line, rounded up like every duration in the SDK.
func milliseconds(d time.Duration) string {
	return fmt.Sprintf("%dms", (d + time.Millisecond - 1).Milliseconds())
}
