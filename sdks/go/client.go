package dwell

import (
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	pb "dwell.example/dwell/dwellv1"
)

// Client is a connection to one namespace of a cluster. Share one Client across the program.
type Client struct {
	pool     *pool
	receives sync.WaitGroup // cancelled Receive calls that may still have to requeue a message

	mutations mutationBatcher
	fence     *publishFence

	repliesLock chan struct{} // guards replies; unlike with a mutex, a waiter can give up
	replies     *replyQueue

	mu        sync.Mutex
	closed    bool
	consumers map[*Consumer]struct{}
	lanes     map[destination][]*outgoing // unsent messages; a key is present while its sender runs
	producers []producer
}

// Connect returns a client without contacting the cluster. The first call establishes the connection.
//
// It returns [ErrInvalidArgument] if the configuration is invalid, names an unreadable file, or would send credentials
// to a remote host in plain text.
func Connect(config Config) (*Client, error) {
	o, err := config.resolve()
	if err != nil {
		return nil, err
	}
	p := newPool(o)
	return &Client{
		pool: p, fence: newPublishFence(p), consumers: map[*Consumer]struct{}{}, lanes: map[destination][]*outgoing{},
		repliesLock: make(chan struct{}, 1),
	}, nil
}

// Queue returns a handle for the named queue without contacting the cluster.
func (c *Client) Queue(name string) *Queue { return &Queue{client: c, name: name} }

// Exchange returns a handle for the named exchange without contacting the cluster.
func (c *Client) Exchange(name string) *Exchange { return &Exchange{client: c, name: name} }

// Schedule returns a handle for the named schedule without contacting the cluster.
func (c *Client) Schedule(name string) *Schedule { return &Schedule{client: c, name: name} }

// Calendar returns a handle for the named calendar without contacting the cluster.
func (c *Client) Calendar(name string) *CalendarHandle { return &CalendarHandle{client: c, name: name} }

// Conn returns a connection for the generated stubs in package dwellv1, with the client's credentials and namespace.
//
// Unary calls return an [*Error], and are retried only while they cannot have taken effect. Streams are not retried.
func (c *Client) Conn() grpc.ClientConnInterface { return c.caller(atMostOnce) }

func (c *Client) caller(policy retryPolicy) caller { return caller{pool: c.pool, policy: policy} }

// Close closes the client's consumers as [Consumer.Close] does, and then its connections. Calls in progress fail with
// [ErrClosed] or [ErrOutcomeUnknown]. To let handlers finish, wait for [Queue.Work] to return first.
func (c *Client) Close() error {
	c.mu.Lock()
	c.closed = true
	consumers := slices.Collect(maps.Keys(c.consumers))
	c.mu.Unlock()
	errs := make([]error, len(consumers))
	var closing sync.WaitGroup
	for i, consumer := range consumers {
		closing.Go(func() { errs[i] = consumer.Close() })
	}
	closing.Wait()
	c.receives.Wait()
	c.pool.close()
	return errors.Join(errs...)
}

const (
	// producerIdleMax is well below the 24 hours after which the server forgets a producer.
	producerIdleMax = 12 * time.Hour
	producersMax    = 64
)

// producer is an ID and its last sequence number. It serves one request at a time.
type producer struct {
	id       string
	sequence uint64
	usedAt   time.Time
}

// sequenced runs call with a sequence number that makes its retries idempotent.
func sequenced[T any](c *Client, call func(*pb.ProducerSequence) (T, error)) (T, error) {
	p := c.takeProducer()
	p.sequence++
	response, err := call(&pb.ProducerSequence{ProducerId: p.id, Sequence: p.sequence})
	// After an error, the number may or may not have been used, so the producer is discarded.
	if err == nil {
		c.releaseProducer(p)
	}
	return response, err
}

// takeProducer returns an idle producer, or a new one.
func (c *Client) takeProducer() producer {
	var p producer
	c.mu.Lock()
	if last := len(c.producers) - 1; last >= 0 {
		p, c.producers = c.producers[last], c.producers[:last]
	}
	c.mu.Unlock()
	if time.Since(p.usedAt) > producerIdleMax {
		p = producer{id: rand.Text()}
	}
	// Round strips the monotonic reading, which stops while the machine is suspended.
	p.usedAt = time.Now().Round(0)
	return p
}

// releaseProducer keeps a producer whose last number is known to be used.
func (c *Client) releaseProducer(p producer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.producers) < producersMax {
		c.producers = append(c.producers, p)
	}
}
