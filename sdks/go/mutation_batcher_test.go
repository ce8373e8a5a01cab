package dwell

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "dwell.example/dwell/dwellv1"
)

func TestAWithdrawnCallKeepsItsNumberButHasNoTarget(t *testing.T) {
	var b mutationBatcher
	fence := newPublishFence(nil)
	target := &pb.Target{Queue: "q"}
	calls := []*batchedCall{{target: target}, {target: target}, {target: target}}
	p := producer{id: "p", sequence: 7}

	if err := b.withdraw(calls[0], fence); !errors.Is(err, ErrUnavailable) {
		t.Errorf("a call that was never sent returned %v", err)
	}
	b.attempt(calls, p, make(chan struct{}))
	if err := b.withdraw(calls[1], fence); !errors.Is(err, ErrOutcomeUnknown) {
		t.Errorf("a call that was sent returned %v", err)
	}
	for i, mutation := range b.attempt(calls, p, make(chan struct{})).Mutations {
		recall := mutation.GetRecall()
		if (recall.Target != nil) != (i == 2) || recall.Producer.Sequence != uint64(8+i) {
			t.Errorf("request %d of the retry is %v", i, recall)
		}
	}
}

// connectToFake returns a client that batches every recall. Its server passes recalls and batches to onMutation, and
// answers as to a withdrawal if that returns nil. It answers other calls with an empty message.
func connectToFake(t *testing.T, onMutation func() error) *Client {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		switch method, _ := grpc.MethodFromServerStream(stream); method {
		case pb.Inventory_MutateBatch_FullMethodName, pb.Inventory_Recall_FullMethodName:
			if err := onMutation(); err != nil {
				return err
			}
			skipped := &pb.BatchedResult_Refused{Refused: &pb.Failure{Reason: pb.ErrorReason_ERROR_REASON_INVALID_FIELD}}
			return stream.SendMsg(&pb.MutateBatchResponse{Results: []*pb.BatchedResult{{Outcome: skipped}}})
		}
		return stream.SendMsg(new(pb.TransactResponse))
	}))
	go server.Serve(listener)
	t.Cleanup(server.Stop)

	client, err := Connect(Config{Servers: []string{listener.Addr().String()}, Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	client.mutations.inFlight = 1
	return client
}

func TestPublishesWaitUntilACancelledCallIsWithdrawn(t *testing.T) {
	t.Run("alone", func(t *testing.T) { testPublishesAfterCancellation(t, 0) })
	t.Run("batched", func(t *testing.T) { testPublishesAfterCancellation(t, 1) })
}

func testPublishesAfterCancellation(t *testing.T, inFlight int) {
	recalling, cancelRecall := context.WithCancel(t.Context())
	returned := make(chan struct{})
	released := make(chan struct{})
	var retried atomic.Bool
	client := connectToFake(t, func() error {
		if retried.Swap(true) {
			<-released
			return nil
		}
		cancelRecall()
		<-returned
		// This attempt can still take effect after it has failed.
		return status.Error(codes.Unavailable, "the connection between nodes failed")
	})
	client.mutations.inFlight = inFlight
	if _, err := client.Queue("q").Recall(recalling, ID("a")); !errors.Is(err, ErrOutcomeUnknown) {
		t.Fatalf("the recall returned %v", err)
	}
	close(returned)

	transaction := Transaction{Messages: []Envelope{{Queue: "q"}}}
	for name, publish := range map[string]func(context.Context) error{
		"publish": func(ctx context.Context) error {
			_, err := client.Queue("q").Publish(ctx, nil)
			return err
		},
		"transaction": func(ctx context.Context) error {
			_, err := client.Transact(ctx, transaction)
			return err
		},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		if err := publish(ctx); !errors.Is(err, ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the %s returned %v", name, err)
		}
		cancel()
	}

	close(released)
	if _, err := client.Transact(t.Context(), transaction); err != nil {
		t.Errorf("the transaction after the withdrawal returned %v", err)
	}
}

func TestTheOutcomeIsUnknownIfABatchReachesAResourceLimit(t *testing.T) {
	var retried atomic.Bool
	client := connectToFake(t, func() error {
		if retried.Swap(true) {
			return status.Error(codes.PermissionDenied, "refused")
		}
		return status.Error(codes.ResourceExhausted, "overloaded")
	})
	if _, err := client.Queue("q").Recall(t.Context(), ID("a")); !errors.Is(err, ErrOutcomeUnknown) {
		t.Errorf("the recall returned %v", err)
	}
}

func TestAMutationIsNotSentUntilAnEarlierOneIsWithdrawn(t *testing.T) {
	client := connectToFake(t, func() error { return status.Error(codes.FailedPrecondition, "refused") })
	client.fence.addUnsettled(sequenceRange{"p", 1, 1})
	if _, err := client.Queue("q").Recall(t.Context(), ID("a")); !errors.Is(err, ErrUnavailable) {
		t.Errorf("the batched call returned %v", err)
	}
	if _, err := client.Queue("q").Expire(t.Context(), ID("a")); !errors.Is(err, ErrUnavailable) {
		t.Errorf("the call of its own returned %v", err)
	}
}
