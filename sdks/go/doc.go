// Package dwell is the Go client for Dwell, a replicated message broker for delayed and recurring work.
//
// [Connect] returns a [Client], and [Client.Queue] returns a handle for publishing and consuming. [Queue.Work] runs a
// pool of handlers. [Queue.PublishJob] and [Router] add typed payloads. [NewOutbox] publishes as part of a PostgreSQL
// transaction. All other types are safe for concurrent use.
//
// Calls are retried through leader failures until their context ends or [Config.Timeout] passes. Test errors with
// [errors.Is]: [ErrUnavailable] means that a call had no effect, and [ErrOutcomeUnknown] means that it may have taken
// effect.
//
// The server measures time in milliseconds. Durations are rounded up to whole milliseconds.
//
// For administration, use the generated stubs in [dwell.example/dwell/dwellv1] with [Client.Conn].
package dwell
