package dwell_test

import (
	"errors"
	"net"
	"path"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"dwell.example/dwell"
	"dwell.example/dwell/dwelltest"
)

// connectThroughProxy returns a client whose calls pass through intercept. The proxy forwards those for which it
// returns nil. Otherwise, it returns that error, and the test can call forward later.
func connectThroughProxy(t *testing.T, server *dwelltest.Server, intercept func(method string, forward func() error) error) *dwell.Client {
	proxy := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		method, _ := grpc.MethodFromServerStream(stream)
		// An empty message preserves all fields as unknown ones.
		request, response := new(emptypb.Empty), new(emptypb.Empty)
		if err := stream.RecvMsg(request); err != nil {
			return err
		}
		forward := func() error { return server.Client.Conn().Invoke(t.Context(), method, request, response) }
		if err := intercept(path.Base(method), forward); err != nil {
			return err
		}
		if err := forward(); err != nil {
			return err
		}
		return stream.SendMsg(response)
	}))
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	go proxy.Serve(listener)
	t.Cleanup(proxy.Stop)

	config := server.Config
	config.Servers = []string{listener.Addr().String()}
	config.DisableFollowLeader = true
	return connect(t, config)
}

func TestACallWithAnUnknownOutcomeDoesNotRemoveALaterPublish(t *testing.T) {
	t.Run("alone", func(t *testing.T) { testPublishAfterUnknownOutcome(t, "Recall") })
	t.Run("batched", func(t *testing.T) { testPublishAfterUnknownOutcome(t, "MutateBatch") })
}

func testPublishAfterUnknownOutcome(t *testing.T, delayedMethod string) {
	ctx, server, _ := setup(t)
	delayed := make(chan func() error, 1)
	busy, idle := make(chan struct{}), make(chan struct{})
	markBusy := sync.OnceFunc(func() { close(busy) })
	var restored atomic.Bool
	client := connectThroughProxy(t, server, func(method string, forward func() error) error {
		switch {
		case method == "Reschedule":
			markBusy()
			<-idle
			return nil
		case restored.Load() || method != delayedMethod && method != "MutateBatch":
			return nil
		}
		select {
		case delayed <- forward:
			return status.Error(codes.Unavailable, "the connection between nodes failed")
		default:
			return status.Error(codes.Unauthenticated, "the token has expired")
		}
	})
	jobs := client.Queue("jobs")

	var others sync.WaitGroup
	if delayedMethod == "MutateBatch" {
		// A call in flight makes the next one join a batch.
		others.Go(func() { _, _ = jobs.Reschedule(ctx, dwell.ID("other"), dwell.Delay(0)) })
		<-busy
	}
	_, err := jobs.Recall(ctx, dwell.ID("a"))
	close(idle)
	others.Wait()
	wantError(t, err, dwell.ErrOutcomeUnknown, "")

	// A rejected withdrawal leaves the numbers for the next publish.
	_, err = jobs.Publish(ctx, nil)
	wantError(t, err, dwell.ErrUnauthenticated, "")
	restored.Store(true)
	must(jobs.Publish(ctx, nil, dwell.ID("a")))

	if err := (<-delayed)(); err != nil && !errors.Is(err, dwell.ErrFailedPrecondition) {
		t.Fatal(err)
	}
	equal(t, must(jobs.Recall(ctx, dwell.ID("a"))).Outcome, dwell.OutcomeDone)
}
