package dwell

import (
	"cmp"
	"context"
	"slices"

	pb "dwell.example/dwell/dwellv1"
)

// Exchange is a handle for an exchange, which routes messages to queues. Except for Declare and Unbind, its methods
// return [ErrNotFound] if the exchange does not exist.
type Exchange struct {
	client *Client
	name   string
}

// ExchangeKind is the routing algorithm of an exchange.
type ExchangeKind string

// The values of [ExchangeKind].
const (
	ExchangeDirect         ExchangeKind = "direct"          // Route to the bindings with the message's routing key.
	ExchangeTopic          ExchangeKind = "topic"           // Route to the bindings whose pattern matches the routing key.
	ExchangeFanout         ExchangeKind = "fanout"          // Route to all bindings.
	ExchangeHeaders        ExchangeKind = "headers"         // Route to the bindings whose headers match.
	ExchangeConsistentHash ExchangeKind = "consistent_hash" // Route to one binding, selected by a hash.
)

// ExchangeOptions holds the options of [Exchange.Declare].
type ExchangeOptions struct {
	// Alternate names the exchange that receives unroutable messages.
	Alternate string
	// AutoDelete deletes the exchange when its last outgoing binding is removed.
	AutoDelete bool
	// HashHeader names the header that a consistent-hash exchange hashes instead of the routing key.
	HashHeader string
	// HashProperty is an alternative to HashHeader: "message_id", "correlation_id" or "timestamp".
	HashProperty string
}

// Declare creates the exchange unless it exists. The options may be nil. It returns [ErrAlreadyExists] if the exchange
// has a different kind or alternate exchange.
func (e *Exchange) Declare(ctx context.Context, kind ExchangeKind, options *ExchangeOptions) error {
	o := cmp.Or(options, &ExchangeOptions{})
	_, err := pb.NewExchangesClient(e.client.caller(creates)).DeclareExchange(ctx, &pb.DeclareExchangeRequest{
		Exchange: e.name, Kind: enumValue[pb.ExchangeKind]("EXCHANGE_KIND_", kind), Alternate: o.Alternate,
		AutoDelete: o.AutoDelete, HashHeader: o.HashHeader,
		HashProperty: enumValue[pb.HashProperty]("HASH_PROPERTY_", o.HashProperty),
	})
	return err
}

// Delete deletes the exchange and its bindings. With [IfUnused], it returns [ErrFailedPrecondition] if there are any.
func (e *Exchange) Delete(ctx context.Context, conditions ...DeleteCondition) error {
	if slices.Contains(conditions, IfEmpty) {
		return newError(ErrInvalidArgument, "IfEmpty applies only to queues; use IfUnused")
	}
	_, err := pb.NewExchangesClient(e.client.caller(deletes)).DeleteExchange(ctx,
		&pb.DeleteExchangeRequest{Exchange: e.name, IfUnused: slices.Contains(conditions, IfUnused)})
	return err
}

// Binding is a rule that routes messages from an exchange to a destination.
type Binding struct {
	// Queue and ToExchange name the destination. Set exactly one of them.
	Queue, ToExchange string
	// RoutingKey is the key to match. For a topic exchange, it is a pattern of dot-separated words, where * matches one
	// word and # matches zero or more. For a consistent-hash exchange, it is a positive weight, such as "1".
	RoutingKey string
	// Headers are the headers that a headers exchange requires.
	Headers map[string]string
	// MatchAny makes one matching header sufficient.
	MatchAny bool
}

func (b Binding) proto(exchange string) (*pb.Binding, error) {
	binding := &pb.Binding{Exchange: exchange, RoutingKey: b.RoutingKey, Headers: b.Headers, MatchAny: b.MatchAny}
	switch {
	case (b.Queue == "") == (b.ToExchange == ""):
		return nil, newError(ErrInvalidArgument, "set exactly one of Queue and ToExchange (got %q and %q)", b.Queue, b.ToExchange)
	case b.Queue != "":
		binding.Destination = &pb.Binding_Queue{Queue: b.Queue}
	default:
		binding.Destination = &pb.Binding_ToExchange{ToExchange: b.ToExchange}
	}
	return binding, nil
}

// Bind adds a binding unless it exists. It returns [ErrNotFound] if the destination does not exist.
func (e *Exchange) Bind(ctx context.Context, b Binding) error {
	binding, err := b.proto(e.name)
	if err != nil {
		return err
	}
	response, err := pb.NewExchangesClient(e.client.caller(creates)).Bind(ctx, &pb.BindRequest{Binding: binding})
	e.client.warn(ctx, "exchange", e.name, response.GetWarnings())
	return err
}

// Unbind removes a binding if it exists.
func (e *Exchange) Unbind(ctx context.Context, b Binding) error {
	binding, err := b.proto(e.name)
	if err != nil {
		return err
	}
	_, err = pb.NewExchangesClient(e.client.caller(idempotent)).Unbind(ctx, &pb.UnbindRequest{Binding: binding})
	return err
}

// Publish stores a message atomically in all matching queues, with the guarantees and errors of [Queue.Publish]. It
// returns [ErrUnroutable] if no queue matches.
func (e *Exchange) Publish(ctx context.Context, routingKey string, body []byte, opts ...PublishOption) (Published, error) {
	if e.name == "" {
		// In a shared batch, one missing queue would fail the messages for all others.
		return e.client.Queue(routingKey).Publish(ctx, body, opts...)
	}
	m, err := prepare(ctx, e.name, routingKey, body, opts)
	if err != nil {
		return Published{}, err
	}

	out := newOutgoing(m)
	e.client.submit(ctx, destination{exchange: e.name}, []*outgoing{out})
	return out.published, out.err
}
