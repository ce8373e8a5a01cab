package dwell

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The kinds of [Error], for use with [errors.Is].
var (
	// ErrNotFound means that the queue, exchange, schedule, calendar, message or namespace does not exist.
	ErrNotFound = errors.New("not found")
	// ErrAlreadyExists means that the queue, exchange, schedule or calendar exists with different settings.
	ErrAlreadyExists = errors.New("already exists")
	// ErrInvalidArgument means that an argument is malformed or out of range.
	ErrInvalidArgument = errors.New("invalid argument")
	// ErrFailedPrecondition means that the current state does not allow the call.
	ErrFailedPrecondition = errors.New("failed precondition")
	// ErrPermissionDenied means that the user lacks a permission.
	ErrPermissionDenied = errors.New("permission denied")
	// ErrUnauthenticated means that the credentials are missing, wrong or expired.
	ErrUnauthenticated = errors.New("unauthenticated")
	// ErrResourceExhausted means that a limit was reached. The client has already retried if that could help.
	ErrResourceExhausted = errors.New("resource exhausted")
	// ErrQueueFull means that the message was not stored because the queue is at its limit.
	ErrQueueFull = errors.New("queue full")
	// ErrUnroutable means that the message was not stored because it reached no queue.
	ErrUnroutable = errors.New("unroutable")
	// ErrLeaseLost means that the message is no longer leased to the caller. Another consumer may have it.
	ErrLeaseLost = errors.New("lease lost")
	// ErrDisplaced means that another consumer attached with the same ID.
	ErrDisplaced = errors.New("displaced")
	// ErrUnavailable means that the call timed out or was cancelled, and had no effect.
	ErrUnavailable = errors.New("unavailable")
	// ErrOutcomeUnknown means that the call may or may not have taken effect.
	ErrOutcomeUnknown = errors.New("outcome unknown")
	// ErrNoReply means that a request was published but not answered in time. It may still be processed.
	ErrNoReply = errors.New("no reply")
	// ErrUnknownKind means that a [Router] has no handler for a message.
	ErrUnknownKind = errors.New("unknown job kind")
	// ErrClosed means that the client or consumer is closed.
	ErrClosed = errors.New("closed")
	// ErrServer means that the server's response was unexpected.
	ErrServer = errors.New("unexpected server response")
)

// Error is the error type of this package. [errors.Is] matches its Kind, and also the context's error if the context
// ended the call.
type Error struct {
	// Kind is one of the Err variables, such as [ErrNotFound].
	Kind error
	// Reason is the server's stable code, such as "QUEUE_NOT_FOUND". It is empty unless the server refused the call.
	Reason string
	// Metadata holds the values that are documented for the reason, such as "queue".
	Metadata map[string]string
	// Message describes the problem. Its wording can change.
	Message string

	cause  error
	status *status.Status
}

func (e *Error) Error() string { return fmt.Sprintf("dwell: %v: %s", e.Kind, e.Message) }

// Unwrap returns the kind and the underlying cause, if any.
func (e *Error) Unwrap() []error {
	if e.cause == nil {
		return []error{e.Kind}
	}
	return []error{e.Kind, e.cause}
}

// GRPCStatus returns the status with which the server rejected the call, or an Unknown status for other errors.
func (e *Error) GRPCStatus() *status.Status {
	if e.status == nil {
		return status.New(codes.Unknown, e.Error())
	}
	return e.status
}

func newError(kind error, format string, args ...any) *Error {
	return &Error{Kind: kind, Message: fmt.Sprintf(format, args...)}
}

func (e *Error) because(cause error) *Error {
	e.cause = cause
	return e
}

// contextError returns an error that matches both ctx.Err() and a custom cause, or nil if ctx is still active.
func contextError(ctx context.Context) error {
	cause := context.Cause(ctx)
	if errors.Is(cause, context.Canceled) || errors.Is(cause, context.DeadlineExceeded) || cause == nil {
		return cause
	}
	// The cause is not wrapped, because it may be an Error whose kind says nothing about the current call.
	return fmt.Errorf("%w: %v", ctx.Err(), cause)
}
