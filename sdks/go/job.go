package dwell

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
)

const kindHeader = "kind"

// Job is a typed payload, which is stored as JSON.
type Job interface {
	// Kind returns the name by which a [Router] selects the handler. It must be the same for all values of the type.
	Kind() string
}

// Kind sets the "kind" header, by which a [Router] selects the handler. [Queue.PublishJob] sets it for you.
func Kind(kind string) PublishOption { return Headers(map[string]string{kindHeader: kind}) }

// Kind returns the message's job kind, or "" if it has none.
func (m *Message) Kind() string { return m.Headers[kindHeader] }

// EncodeJob returns the body and options of a job, for [Queue.PublishAll], an exchange, a transaction or a schedule. It
// returns [ErrInvalidArgument] if the job is nil or cannot be encoded as JSON.
func EncodeJob(job Job, opts ...PublishOption) (Outgoing, error) {
	if job == nil || isNilPointer(job) {
		return Outgoing{}, newError(ErrInvalidArgument, "job must not be nil")
	}
	body, err := json.Marshal(job)
	if err != nil {
		return Outgoing{}, newError(ErrInvalidArgument, "cannot encode %T: %v", job, err).because(err)
	}
	return Outgoing{body, slices.Concat(opts, []PublishOption{ContentType("application/json"), Kind(job.Kind())})}, nil
}

// PublishJob publishes a job as JSON with its kind. See [Queue.Publish] for the guarantees and errors.
func (q *Queue) PublishJob(ctx context.Context, job Job, opts ...PublishOption) (Published, error) {
	encoded, err := EncodeJob(job, opts...)
	if err != nil {
		return Published{}, err
	}
	return q.Publish(ctx, encoded.Body, encoded.Options...)
}

// JSON returns a handler that decodes the body for handler. A body that cannot be decoded fails the attempt and is
// retried, because a newer worker may understand it. The handler never receives a nil pointer.
func JSON[T any](handler func(ctx context.Context, m *Message, payload T) error) Handler {
	return func(ctx context.Context, m *Message) error {
		var payload T
		if err := json.Unmarshal(m.Body, &payload); err != nil {
			return fmt.Errorf("cannot decode the body as %v: %w", reflect.TypeFor[T](), err)
		}
		if isNilPointer(payload) {
			return fmt.Errorf("cannot decode the body as %T: it is null", payload)
		}
		return handler(ctx, m, payload)
	}
}

func isNilPointer(value any) bool {
	v := reflect.ValueOf(value)
	return v.Kind() == reflect.Pointer && v.IsNil()
}

// Router selects a handler by job kind. Its zero value is ready for use. Pass [Router.Dispatch] to [Queue.Work].
type Router struct {
	mu       sync.RWMutex
	handlers map[string]Handler
}

// Register adds the handler for jobs of type T, which are decoded as by [JSON]. It panics if the kind has a handler.
func Register[T Job](r *Router, handler func(ctx context.Context, m *Message, job T) error) {
	var job T
	if t := reflect.TypeFor[T](); t.Kind() == reflect.Pointer {
		// Calling a value's method through a nil pointer would panic.
		job = reflect.New(t.Elem()).Interface().(T)
	}
	r.Handle(job.Kind(), JSON(handler))
}

// Handle adds an untyped handler. The empty kind selects messages without one. It panics if the kind has a handler.
func (r *Router) Handle(kind string, handler Handler) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.handlers[kind] != nil {
		panic(fmt.Sprintf("dwell: job kind %q already has a handler", kind))
	}
	if r.handlers == nil {
		r.handlers = map[string]Handler{}
	}
	r.handlers[kind] = handler
}

// Dispatch runs the handler for the message's kind. If there is none, it returns [ErrUnknownKind], so the attempt fails
// and a newer worker can take the retry.
func (r *Router) Dispatch(ctx context.Context, m *Message) error {
	handler, err := r.lookup(m.Kind())
	if err != nil {
		return err
	}
	return handler(ctx, m)
}

func (r *Router) lookup(kind string) (Handler, error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if handler := r.handlers[kind]; handler != nil {
		return handler, nil
	}
	return nil, newError(ErrUnknownKind, "%q has no handler; this worker handles %q", kind, slices.Sorted(maps.Keys(r.handlers)))
}
