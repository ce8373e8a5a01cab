package dwell

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "dwell.example/dwell/dwellv1"
)

const (
	// heartbeatLate is the longest gap between responses that is normal on a healthy stream.
	heartbeatLate = 1500 * time.Millisecond
	// failoverTime is the outage that a closing consumer without messages waits out, in case a delivery was lost in transit.
	failoverTime = 3 * time.Second
)

// errStreamClosed reports that the server confirmed closing the consumer.
var errStreamClosed = errors.New("stream closed")

// stayAttached opens one stream after another. It returns nil once the consumer is closed, or a permanent error.
func (c *Consumer) stayAttached(ctx context.Context, persistent bool) error {
	p := c.queue.client.pool
	retry, deadline, warned := newBackoff(), time.Now().Add(p.timeout), false
	var failoverUntil time.Time
	var series reconnects
	onAttached := sync.OnceFunc(func() { close(c.attached) })
	for {
		// A bounded wait for a connection lets the loop log warnings and notice Close.
		limit := time.Second
		if !persistent {
			limit = min(limit, time.Until(deadline))
		}
		attached := false
		err := c.runStream(ctx, limit, func() {
			if onAttached(); warned {
				p.log.Info("dwell: consumer reconnected", "queue", c.queue.name)
			}
			attached, persistent, warned = true, true, false
		})
		if attached {
			retry, failoverUntil = newBackoff(), time.Now().Add(min(failoverTime, p.timeout/2))
		}
		if err == errStreamClosed {
			return nil
		}
		failed, retryable := err.(*failure)
		if !retryable {
			return err
		}
		if attached && ctx.Err() == nil && series.record() {
			p.log.Warn("dwell: consumer keeps reconnecting", "queue", c.queue.name, "times", series.count, "error", failed)
		}
		c.mu.Lock()
		c.resendSettlements()
		finished := c.closing && len(c.held)+len(c.unsent) == 0 && time.Now().After(failoverUntil)
		c.mu.Unlock()
		if retry.shouldWarn() {
			warned = true
			p.log.Warn("dwell: consumer is reconnecting", "queue", c.queue.name, "error", failed)
		}
		if finished || !retry.sleep(ctx, failed.hint) {
			return nil
		}
		if !persistent && time.Now().After(deadline) {
			if failed.exhausted {
				return newError(ErrResourceExhausted, "%v", failed)
			}
			return newError(ErrUnavailable, "the consumer could not attach within %v: %v", p.timeout, failed)
		}
	}
}

// runStream attaches and processes responses until the stream ends. It always returns an error.
func (c *Consumer) runStream(ctx context.Context, connectTimeout time.Duration, onAttached func()) error {
	p := c.queue.client.pool
	connecting, stop := context.WithTimeout(ctx, connectTimeout)
	conn, err := p.acquireForStream(connecting)
	stop()
	if err != nil {
		return &failure{reason: err.Error()}
	}
	defer p.release(conn)

	streaming, cancel := context.WithCancel(p.outgoing(ctx, conn.address))
	watchdog := startWatchdog(streaming, cancel)
	var writer sync.WaitGroup
	defer func() {
		cancel()
		c.mu.Lock()
		// Without a stream, the client would not learn that a buffered message was revoked or redelivered.
		c.validUntil = time.Time{}
		c.mu.Unlock()
		writer.Wait()
	}()
	stream, err := pb.NewMessagesClient(conn).Consume(streaming)
	if err != nil {
		return p.classify(conn, status.Convert(err), nil, false)
	}
	attach, openedAt := c.attachRequest(), time.Now()
	// After io.EOF, Recv reports the cause.
	if err := stream.Send(attach); err != nil && err != io.EOF {
		if err := encodingError(err, attach); err != nil {
			return err
		}
		return p.classify(conn, status.Convert(err), nil, true)
	}
	for {
		response, err := stream.Recv()
		switch {
		case err == io.EOF:
			return &failure{reason: "the server ended the stream", sent: true}
		case ctx.Err() != nil:
			return &failure{reason: "the consumer was aborted", sent: true}
		case err != nil && streaming.Err() != nil:
			return p.classify(conn, status.New(codes.Unavailable, "the node is not responding"), nil, true)
		case status.Code(err) == codes.Aborted:
			displaced := rejection(status.Convert(err))
			displaced.Kind = ErrDisplaced
			return displaced
		case err != nil:
			return p.classify(conn, status.Convert(err), stream.Trailer(), true)
		case watchdog.onResponse(response):
			// Responses that queued up while the process was suspended do not prove that the session is alive.
			return &failure{reason: "the process was stalled", sent: true}
		}
		if err := c.onResponse(response, openedAt); err != nil {
			return err
		}
		if response.GetAttached() != nil {
			writer.Go(func() { c.write(streaming, stream) })
			onAttached()
		}
	}
}

func (c *Consumer) attachRequest() *pb.ConsumeRequest {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.epoch++
	attach := &pb.Attach{
		Queue: c.queue.name, ConsumerId: c.id, Epoch: c.epoch, Credit: uint32(c.options.Prefetch), Paused: c.stopped,
		SessionTimeoutMs: millis(c.options.SessionTimeout), SupportsDemand: !c.options.AlwaysPrefetch,
		Worker: truncate(cmp.Or(c.options.worker, defaultWorkerName()), workerBytesMax),
	}
	select {
	case <-c.attached:
		attach.Reconnecting = true
	default:
	}
	for _, m := range c.held {
		attach.Holding = append(attach.Holding, m.lease.proto())
	}
	return &pb.ConsumeRequest{Request: &pb.ConsumeRequest_Attach{Attach: attach}, Started: new(c.started)}
}

// write sends requests until the stream ends. The reader reports any errors.
func (c *Consumer) write(ctx context.Context, stream pb.Messages_ConsumeClient) {
	for {
		c.mu.Lock()
		control := c.flow.requests(len(c.waiters)-len(c.buffer), c.options.Prefetch, c.stopped)
		requests := c.settlementRequests()
		// A pause precedes requeues, or the server would deliver the same messages again. Demand follows them, so that
		// a requeued message keeps its place.
		if c.flow.paused {
			requests = append(control, requests...)
		} else {
			requests = append(requests, control...)
		}
		last, started := c.closing && len(c.sent) == 0, c.started
		c.mu.Unlock()
		if last {
			requests = append(requests, &pb.ConsumeRequest{Request: &pb.ConsumeRequest_Close{Close: &pb.CloseConsumer{}}})
		}
		for _, request := range requests {
			if request.Started = &started; stream.Send(request) != nil {
				return
			}
		}
		if last {
			return
		}
		select {
		case <-c.wake:
		case <-ctx.Done():
			return
		}
	}
}

func (c *Consumer) onResponse(response *pb.ConsumeResponse, openedAt time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch r := response.Response.(type) {
	case *pb.ConsumeResponse_Attached:
		c.dropLeases(r.Attached.Lost, "its lease ended while the consumer was disconnected")
		c.flow = flow{window: demandWindow{roundTrip: time.Since(openedAt)}}
		c.setMode(r.Attached.OnDemand)
	case *pb.ConsumeResponse_FlowChanged:
		c.setMode(r.FlowChanged.OnDemand)
	case *pb.ConsumeResponse_Deliveries:
		c.onDeliveries(r.Deliveries.Deliveries)
	case *pb.ConsumeResponse_Revoked:
		c.dropLeases(r.Revoked.Leases, enumName(r.Revoked.Reason, "REVOKE_REASON_"))
	case *pb.ConsumeResponse_Settled:
		if err := c.onSettled(r.Settled); err != nil {
			return err
		}
	case *pb.ConsumeResponse_Ended:
		if r.Ended.Failure == nil {
			return errStreamClosed
		}
		// The stream is about to end with the failure's status.
		c.validUntil = time.Time{}
		return nil
	}
	c.validUntil = time.Now().Add(max(cmp.Or(c.options.SessionTimeout, 30*time.Second), heartbeatLate))
	c.dispatch()
	return nil
}

// setMode requires c.mu. The server resets the demand whenever it reports the mode.
func (c *Consumer) setMode(onDemand bool) {
	if c.flow = (flow{onDemand: onDemand, paused: c.flow.paused, window: c.flow.window}); onDemand {
		c.requeueBuffer()
	}
	c.notify()
}

// onDeliveries requires c.mu.
func (c *Consumer) onDeliveries(deliveries []*pb.Delivery) {
	c.flow.demand = max(c.flow.demand-len(deliveries), 0)
	if c.flow.onDemand {
		c.flow.window.onDeliveries(len(deliveries), time.Now())
	}
	for _, delivery := range deliveries {
		m := newMessage(c.queue, c, delivery)
		if previous := c.held[m.lease.sequence]; previous != nil {
			if previous.lease == m.lease {
				continue
			}
			c.drop(previous, "it was redelivered")
		}
		c.held[m.lease.sequence] = m
		c.buffer = append(c.buffer, m)
	}
}

// dropLeases requires c.mu.
func (c *Consumer) dropLeases(leases []*pb.Lease, reason string) {
	for _, l := range leases {
		if m := c.held[l.Sequence]; m != nil && m.lease == leaseFrom(l) {
			c.drop(m, reason)
		}
	}
}
