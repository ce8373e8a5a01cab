package dwell

import (
	"context"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	pb "dwell.example/dwell/dwellv1"
)

const (
	// batchedTargetBytesMax keeps a full batch within the API's size limit.
	batchedTargetBytesMax = 400
	// mutationsInFlightMax is the number of requests in flight at which calls wait and form a larger batch.
	mutationsInFlightMax = 4
	// mutationWaitStep limits that wait, so that requests that are being retried do not hold up later calls. Each
	// unanswered batch beyond that number adds the same time. Batches therefore grow while the server is behind.
	mutationWaitStep = 10 * time.Millisecond
	// mutationWaitMax is the longest time for which calls wait.
	mutationWaitMax = time.Second
)

// mutationBatcher is the state for batching concurrent recalls and reschedules by message ID.
type mutationBatcher struct {
	mu       sync.Mutex
	inFlight int
	batches  int // the requests in flight that flushMutations has started
	waiting  []*batchedCall
	timer    *time.Timer // flushes waiting
}

// batchedCall is a recall or reschedule that shares a request.
type batchedCall struct {
	target *pb.Target
	time   *pb.NewTime // nil for a recall

	// These are guarded by mutationBatcher.mu.
	batchEnded chan struct{} // closed once the batch is answered or has timed out; nil while unsent
	withdrawn  bool

	done     chan struct{} // closed once response or err is set
	response *pb.MutationResponse
	err      error
}

// recallOrReschedule sends a recall if due is nil, and otherwise a reschedule. The call is sent at once if no other is
// in flight, and otherwise joins a batch.
func (c *Client) recallOrReschedule(ctx context.Context, target *pb.Target, due *pb.NewTime) (*pb.MutationResponse, error) {
	b := &c.mutations
	batchable := isBatchable(target, due.GetCalendar()) && ctx.Err() == nil
	b.mu.Lock()
	if !batchable || b.inFlight == 0 && len(b.waiting) == 0 {
		b.inFlight++
		b.mu.Unlock()
		defer c.finishMutationRequest()
		return c.mutateAlone(ctx, target, due)
	}

	call := &batchedCall{target: target, time: due, done: make(chan struct{})}
	b.waiting = append(b.waiting, call)
	if len(b.waiting) == 1 {
		excess := max(b.batches-mutationsInFlightMax, 0)
		wait := min(time.Duration(1+excess)*mutationWaitStep, mutationWaitMax)
		if b.inFlight < mutationsInFlightMax {
			wait = 0
		}
		b.timer = time.AfterFunc(wait, c.flushMutations)
	}
	b.mu.Unlock()

	select {
	case <-call.done:
		return call.response, call.err
	case <-ctx.Done():
		return nil, b.withdraw(call, c.fence).because(contextError(ctx))
	}
}

func isBatchable(target *pb.Target, calendar *pb.CalendarTiming) bool {
	// Text that cannot be encoded would fail the whole batch.
	id := target.GetMessageId()
	encodable := utf8.ValidString(id) && utf8.ValidString(target.Queue) &&
		utf8.ValidString(calendar.GetName()) && utf8.ValidString(calendar.GetTimeZone())
	return id != "" && encodable && !target.ForgetHistory && proto.Size(target)+proto.Size(calendar) <= batchedTargetBytesMax
}

func (c *Client) mutateAlone(ctx context.Context, target *pb.Target, due *pb.NewTime) (*pb.MutationResponse, error) {
	return c.sequencedMutation(ctx, func(inventory pb.InventoryClient, p *pb.ProducerSequence) (*pb.MutationResponse, error) {
		if due == nil {
			return inventory.Recall(ctx, &pb.RecallRequest{Target: target, Producer: p})
		}
		return inventory.Reschedule(ctx, &pb.RescheduleRequest{Target: target, Time: due, Producer: p})
	})
}

// numberedCall makes a mutation's call with the given sequence number.
type numberedCall func(pb.InventoryClient, *pb.ProducerSequence) (*pb.MutationResponse, error)

// sequencedMutation makes a call of its own with a sequence number. It adds that number to the fence if the call fails
// after an attempt that may still take effect.
func (c *Client) sequencedMutation(ctx context.Context, call numberedCall) (*pb.MutationResponse, error) {
	conn := c.mutationCaller()
	if err := c.fence.withdraw(ctx, conn.deadline); err != nil {
		return nil, err
	}
	return sequenced(c, func(p *pb.ProducerSequence) (*pb.MutationResponse, error) {
		response, err := call(pb.NewInventoryClient(conn), p)
		if err != nil && *conn.repeated {
			c.fence.addUnsettled(sequenceRange{p.ProducerId, p.Sequence, 1})
		}
		return response, err
	})
}

// mutationCaller returns a caller for one request. Its timeout starts now, and it records uncertain attempts.
func (c *Client) mutationCaller() caller {
	conn := c.caller(idempotent)
	conn.deadline = time.Now().Add(c.pool.timeout)
	conn.repeated = new(bool)
	return conn
}

// withdraw removes a call from later attempts, which could change a message that its caller has published since. For
// the same reason, it makes publishes wait for the call's batch. It returns the call's error.
func (b *mutationBatcher) withdraw(call *batchedCall, fence *publishFence) *Error {
	b.mu.Lock()
	defer b.mu.Unlock()
	call.withdrawn = true
	if call.batchEnded == nil {
		return newError(ErrUnavailable, "the call was cancelled before it was sent")
	}

	fence.addBatch(call.batchEnded)
	return newError(ErrOutcomeUnknown, "the call was cancelled in flight, and may have taken effect")
}

func (c *Client) finishMutationRequest() {
	b := &c.mutations
	b.mu.Lock()
	b.inFlight--
	hasRoom := b.inFlight < mutationsInFlightMax
	b.mu.Unlock()
	if hasRoom {
		c.flushMutations()
	}
}

func (c *Client) flushMutations() {
	b := &c.mutations
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.waiting) == 0 {
		return
	}
	b.timer.Stop()
	for calls := range slices.Chunk(b.waiting, batchedMutationsMax) {
		b.inFlight++
		b.batches++
		go c.answerMutations(calls)
	}
	b.waiting = nil
}

func (c *Client) answerMutations(calls []*batchedCall) {
	caller := c.mutationCaller()
	results, err := c.sendMutations(caller, calls)

	c.mutations.mu.Lock()
	c.mutations.batches--
	c.mutations.mu.Unlock()
	c.finishMutationRequest()

	for i, call := range calls {
		switch {
		case err != nil:
			call.err = err
		case i < len(results) && results[i].GetResponse() != nil:
			call.response = results[i].GetResponse()
		case i < len(results) && results[i].GetRefused() != nil:
			call.err = caller.finalError(streamedRejection(results[i].GetRefused()))
		default:
			call.err = newError(ErrOutcomeUnknown, "the server's response has no result for this call")
		}
		close(call.done)
	}
}

// sendMutations sends the calls with consecutive sequence numbers of one producer.
func (c *Client) sendMutations(caller caller, calls []*batchedCall) ([]*pb.BatchedResult, error) {
	const method = pb.Inventory_MutateBatch_FullMethodName
	if err := c.fence.withdraw(context.Background(), caller.deadline); err != nil {
		return nil, err
	}
	p := c.takeProducer()
	ended := make(chan struct{})
	defer c.fence.endBatch(ended)

	response := new(pb.MutateBatchResponse)
	err := caller.retry(context.Background(), method, nil, func(ctx context.Context, conn *conn, opts []grpc.CallOption) error {
		return conn.Invoke(caller.outgoing(ctx, conn.address), method, c.mutations.attempt(calls, p, ended), response, opts...)
	})

	// Unless the last request has succeeded, some numbers may be unused.
	if err == nil && len(response.Results) == len(calls) && response.Results[len(calls)-1].GetResponse() != nil {
		p.sequence += uint64(len(calls))
		c.releaseProducer(p)
	} else if *caller.repeated {
		c.fence.addUnsettled(sequenceRange{p.id, p.sequence + 1, uint64(len(calls))})
	}
	return response.Results, err
}

// attempt returns the request for an attempt that is about to be sent. The caller must pass ended to endBatch.
func (b *mutationBatcher) attempt(calls []*batchedCall, p producer, ended chan struct{}) *pb.MutateBatchRequest {
	b.mu.Lock()
	defer b.mu.Unlock()
	mutations := make([]*pb.BatchedMutation, len(calls))
	for i, call := range calls {
		call.batchEnded = ended
		mutations[i] = call.numbered(&pb.ProducerSequence{ProducerId: p.id, Sequence: p.sequence + uint64(i) + 1})
	}
	return &pb.MutateBatchRequest{Mutations: mutations}
}

func (call *batchedCall) numbered(number *pb.ProducerSequence) *pb.BatchedMutation {
	target := call.target
	if call.withdrawn {
		target = nil
	}
	if call.time == nil {
		recall := &pb.RecallRequest{Target: target, Producer: number}
		return &pb.BatchedMutation{Request: &pb.BatchedMutation_Recall{Recall: recall}}
	}
	reschedule := &pb.RescheduleRequest{Target: target, Time: call.time, Producer: number}
	return &pb.BatchedMutation{Request: &pb.BatchedMutation_Reschedule{Reschedule: reschedule}}
}
