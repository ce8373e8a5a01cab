package dwell

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	pb "dwell.example/dwell/dwellv1"
)

const (
	batchedMutationsMax = 256

	notWithdrawn = "the request was not sent, because an earlier mutation could not be withdrawn"
)

// sequenceRange holds the consecutive sequence numbers of one request or batch.
type sequenceRange struct {
	producerID   string
	first, count uint64
}

// publishFence holds the mutations that their callers have given up on, but that may still take effect.
//
// An attempt that has failed can still reach the log until its sequence number is used up. A publish first withdraws
// such numbers, or a delayed recall could remove its message. So does a mutation, which a delayed reschedule could
// undo. The fence therefore never holds more ranges than there were requests in flight.
type publishFence struct {
	pool *pool
	// withdrawing is the lock that lets one caller withdraw for all. Only its holder removes ranges. Unlike with a
	// mutex, a waiter can give up.
	withdrawing chan struct{}

	mu        sync.Mutex
	batches   map[chan struct{}]struct{}
	unsettled []sequenceRange
}

func newPublishFence(p *pool) *publishFence {
	return &publishFence{pool: p, withdrawing: make(chan struct{}, 1), batches: map[chan struct{}]struct{}{}}
}

// addBatch makes later publishes wait until ended is passed to endBatch. It is for a batch that carries a cancelled
// call. Its numbers cannot be withdrawn while it is in flight, because other calls still need them.
func (f *publishFence) addBatch(ended chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	select {
	case <-ended:
	default:
		f.batches[ended] = struct{}{}
	}
}

// endBatch ends the wait for a batch. Any unsettled numbers must have been added before.
func (f *publishFence) endBatch(ended chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.batches, ended)
	close(ended)
}

// addUnsettled remembers the numbers of a request that has ended, but may still take effect.
func (f *publishFence) addUnsettled(numbers sequenceRange) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.unsettled = append(f.unsettled, numbers)
}

func (f *publishFence) unsettledCount() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.unsettled)
}

// wait waits until the mutations added so far cannot take effect. It returns ErrUnavailable, or a rejection that also
// applies to the publish. The numbers then stay for the next one.
func (f *publishFence) wait(ctx context.Context, deadline time.Time) error {
	f.mu.Lock()
	if len(f.batches) == 0 && len(f.unsettled) == 0 {
		f.mu.Unlock()
		return nil
	}
	batches := slices.Collect(maps.Keys(f.batches))
	f.mu.Unlock()

	for _, ended := range batches {
		select {
		case <-ended:
		case <-ctx.Done():
			return notWithdrawnInTime(ctx)
		case <-time.After(time.Until(deadline)):
			return notWithdrawnInTime(ctx)
		}
	}
	return f.withdraw(ctx, deadline)
}

// withdraw withdraws the unsettled numbers. It fails like wait.
func (f *publishFence) withdraw(ctx context.Context, deadline time.Time) error {
	if f.unsettledCount() == 0 {
		return nil
	}

	select {
	case f.withdrawing <- struct{}{}:
		defer func() { <-f.withdrawing }()
	case <-ctx.Done():
		return notWithdrawnInTime(ctx)
	case <-time.After(time.Until(deadline)):
		return notWithdrawnInTime(ctx)
	}

	// Ranges that are added meanwhile must not hold up this caller.
	for left := f.unsettledCount(); left > 0; {
		count, err := f.withdrawOldest(ctx, deadline)
		if err != nil {
			return unsentError(ctx, err)
		}
		left -= count
	}
	return nil
}

// withdrawOldest withdraws the ranges that fit in one batch, and returns their count.
func (f *publishFence) withdrawOldest(ctx context.Context, deadline time.Time) (int, error) {
	ranges := f.oldest()
	conn := caller{pool: f.pool, policy: idempotent, deadline: deadline}
	response, err := pb.NewInventoryClient(conn).MutateBatch(ctx, withdrawal(ranges))
	if err != nil {
		return 0, err
	}
	if err := checkPermitted(response.Results); err != nil {
		return 0, err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.unsettled = slices.Delete(f.unsettled, 0, len(ranges))
	return len(ranges), nil
}

func (f *publishFence) oldest() []sequenceRange {
	f.mu.Lock()
	defer f.mu.Unlock()
	var ranges []sequenceRange
	room := uint64(batchedMutationsMax)
	for _, numbers := range f.unsettled {
		if numbers.count > room {
			break
		}
		room -= numbers.count
		ranges = append(ranges, numbers)
	}
	return ranges
}

// withdrawal returns the batch that withdraws ranges.
func withdrawal(ranges []sequenceRange) *pb.MutateBatchRequest {
	batch := new(pb.MutateBatchRequest)
	for _, numbers := range ranges {
		for i := range numbers.count {
			number := &pb.ProducerSequence{ProducerId: numbers.producerID, Sequence: numbers.first + i}
			recall := &pb.BatchedMutation_Recall{Recall: &pb.RecallRequest{Producer: number}}
			batch.Mutations = append(batch.Mutations, &pb.BatchedMutation{Request: recall})
		}
	}
	return batch
}

// checkPermitted fails if the server has rejected the user. Any other result means that a withdrawn request can no
// longer take effect.
func checkPermitted(results []*pb.BatchedResult) error {
	for _, result := range results {
		switch refused := result.GetRefused(); refused.GetReason() {
		case pb.ErrorReason_ERROR_REASON_UNAUTHENTICATED, pb.ErrorReason_ERROR_REASON_PERMISSION_DENIED:
			return streamedRejection(refused)
		}
	}
	return nil
}

// unsentError returns the error for a request that was not sent because its withdrawal failed with err.
func unsentError(ctx context.Context, err error) error {
	for _, kind := range []error{ErrUnauthenticated, ErrPermissionDenied, ErrNotFound, ErrClosed} {
		if errors.Is(err, kind) {
			return err
		}
	}
	return newError(ErrUnavailable, "%s: %v", notWithdrawn, err).because(contextError(ctx))
}

func notWithdrawnInTime(ctx context.Context) error {
	return newError(ErrUnavailable, "%s in time", notWithdrawn).because(contextError(ctx))
}
