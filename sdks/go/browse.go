package dwell

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"time"

	pb "dwell.example/dwell/dwellv1"
)

// State is the state of a stored message.
type State string

// The values of [State].
const (
	StateScheduled State = "scheduled" // The message waits for its due time.
	StateReady     State = "ready"     // The message waits for a consumer.
	StateLeased    State = "leased"    // A consumer holds the message.
	StateRetained  State = "retained"  // The message is a dead letter that waits for a route.
	StateFailed    State = "failed"    // The message was rejected or has no attempts left.
)

// StoredMessage is a snapshot of a message in a queue. Reading it does not lease the message.
type StoredMessage struct {
	Handle        Handle
	State         State
	Body          []byte // nil if the message was browsed without WithBodies, or if a search fetched only BodyPreview
	BodyPreview   []byte // the first 256 bytes of the body; set only by a search
	BodyBytes     int    // the size of the body, even if it was not fetched
	ID            string
	Headers       map[string]string
	Priority      uint8
	ContentType   string
	CorrelationID string
	ReplyTo       string
	Group         string
	Attempt       int // the current or latest attempt, or 0 if there has been none
	Exchange      string
	RoutingKey    string
	PublishedAt   time.Time
	DueAt         time.Time
	ExpiresAt     time.Time // zero if the message does not expire
	Deaths        []Death   // the dead-letter history, newest first
	LastError     string    // the first 256 bytes of the last failure's error
	ErrorGroup    string    // an ID shared by failures that differ only in numbers or IDs
}

func storedFrom(s *pb.StoredMessage) StoredMessage {
	content := s.GetMessage()
	return StoredMessage{
		Handle: handleFrom(s.GetHandle()), State: State(enumName(s.GetState(), "MESSAGE_STATE_")), Body: content.GetBody(),
		BodyBytes: int(s.GetBodyBytes()), ID: content.GetMessageId(), Headers: content.GetHeaders(),
		Priority: uint8(content.GetPriority()), ContentType: content.GetContentType(),
		CorrelationID: content.GetCorrelationId(), ReplyTo: content.GetReplyTo(), Group: s.GetGroup(),
		Attempt: int(s.GetAttempt()), Exchange: s.GetExchange(), RoutingKey: s.GetRoutingKey(),
		PublishedAt: fromMillis(s.GetPublishedAtMs()), DueAt: fromMillis(s.GetDueAtMs()),
		ExpiresAt: fromMillis(s.GetExpiresAtMs()), Deaths: deathsFrom(s.GetDeaths()),
		LastError: s.GetLastFailure().GetError(), ErrorGroup: s.GetLastFailure().GetErrorGroup(),
	}
}

// Get returns the selected messages with their bodies, oldest first. It returns [ErrNotFound] if there are none. For
// messages that have left the queue, use [Queue.History].
func (q *Queue) Get(ctx context.Context, target Target) ([]StoredMessage, error) {
	t, err := target.target(q)
	if err != nil {
		return nil, err
	}
	request := &pb.GetMessageRequest{Queue: q.name, MessageId: t.GetMessageId()}
	if sequences := t.GetSequences(); sequences != nil {
		request.Sequence = sequences.Sequences[0]
	}
	var found []StoredMessage
	for {
		page, err := pb.NewInventoryClient(q.client.caller(readOnly)).GetMessage(ctx, request)
		if len(found) > 0 && errors.Is(err, ErrNotFound) {
			return found, nil // The remaining messages have left the queue.
		} else if err != nil {
			return nil, err
		}
		found = append(found, storedFrom(page.Message))
		for _, stored := range page.Additional {
			found = append(found, storedFrom(stored))
		}
		if !page.HasMore {
			return found, nil
		}
		request.After = found[len(found)-1].Handle.Sequence
	}
}

// Filter is a set of conditions that a message must all meet. A zero field is not a condition.
type Filter struct {
	// State is the required state. Without it, a bulk reschedule, expiry or move leaves out retained and failed messages.
	State State
	// ID is the exact message ID.
	ID string
	// IDPrefix is the text that the message ID must start with.
	IDPrefix string
	// Headers must be present with exactly these values.
	Headers map[string]string
	// AbsentHeaders names headers that must not be present.
	AbsentHeaders []string
	// DueFrom (inclusive) and DueBefore (exclusive) bound the due time. They must be within 10 years of now.
	DueFrom, DueBefore time.Time
	// PriorityMin is the lowest matching priority.
	PriorityMin uint8
	// PriorityMax is the highest matching priority.
	PriorityMax *uint8
	// ErrorGroup is the required [StoredMessage.ErrorGroup]. Without State, it matches in every state.
	ErrorGroup string
	// Retrying matches only messages that wait for another attempt after a failed one.
	Retrying bool
}

func (f Filter) proto() *pb.Filter {
	filter := &pb.Filter{
		Headers: f.Headers, AbsentHeaders: f.AbsentHeaders, PriorityMin: uint32(f.PriorityMin),
		MessageId: f.ID, MessageIdPrefix: f.IDPrefix, Retrying: f.Retrying,
		DueFromMs: optionalMillis(f.DueFrom), DueBeforeMs: optionalMillis(f.DueBefore),
	}
	if f.State != "" {
		filter.States = []pb.MessageState{enumValue[pb.MessageState]("MESSAGE_STATE_", f.State)}
	}
	if f.ErrorGroup != "" {
		filter.ErrorGroup = &f.ErrorGroup
	}
	if f.PriorityMax != nil {
		filter.PriorityMax = new(uint32(*f.PriorityMax))
	}
	return filter
}

// BrowseOptions holds the options of [Queue.Browse].
type BrowseOptions struct {
	// Filter selects the messages. By default, all match.
	Filter Filter
	// WithBodies also fetches the bodies.
	WithBodies bool
}

// Browse returns an iterator over stored messages, which fetches one page at a time and ends after yielding an error.
// The options may be nil.
//
// Scheduled messages come first, by due time, followed by ready, leased, retained and failed ones. A message that changes
// state during the iteration may be repeated or missed.
func (q *Queue) Browse(ctx context.Context, options *BrowseOptions) iter.Seq2[StoredMessage, error] {
	o := *cmp.Or(options, &BrowseOptions{})
	states := []State{StateScheduled, StateReady, StateLeased, StateRetained, StateFailed}
	if o.Filter.State != "" {
		states = []State{o.Filter.State}
	}
	return func(yield func(StoredMessage, error) bool) {
		filter := o.Filter
		for _, filter.State = range states {
			request := &pb.BrowseMessagesRequest{Queue: q.name, Filter: filter.proto(), WithBodies: o.WithBodies}
			for more := true; more; more = len(request.PageToken) > 0 {
				page, err := pb.NewInventoryClient(q.client.caller(readOnly)).BrowseMessages(ctx, request)
				if err != nil {
					yield(StoredMessage{}, err)
					return
				}
				for _, stored := range page.Messages {
					if !yield(storedFrom(stored), nil) {
						return
					}
				}
				request.PageToken = page.NextPageToken
			}
		}
	}
}
