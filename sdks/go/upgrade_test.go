package dwell_test

import (
	"context"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dwell.example/dwell"
	pb "dwell.example/dwell/dwellv1"
)

// oldServer accepts every declaration and stores no settings, as Dwell 0.1.0 does with those that it does not know.
type oldServer struct {
	pb.UnimplementedQueuesServer
	describeCode codes.Code
}

func (oldServer) DeclareQueue(context.Context, *pb.DeclareQueueRequest) (*pb.DeclareQueueResponse, error) {
	return &pb.DeclareQueueResponse{Created: true}, nil
}

func (s oldServer) DescribeQueue(context.Context, *pb.DescribeQueueRequest) (*pb.DescribeQueueResponse, error) {
	return &pb.DescribeQueueResponse{Queue: &pb.Queue{}}, status.Error(s.describeCode, "cannot describe the queue")
}

func queueOnOldServer(t *testing.T, describeCode codes.Code) *dwell.Queue {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	server := grpc.NewServer()
	pb.RegisterQueuesServer(server, oldServer{describeCode: describeCode})
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return connect(t, dwell.Config{Servers: []string{listener.Addr().String()}}).Queue("jobs")
}

func TestDeclareFailsOnlyIfTheServerIgnoresASetting(t *testing.T) {
	ctx, server, _ := setup(t)
	old := queueOnOldServer(t, codes.OK)
	rate := dwell.Rate{Count: 1, Interval: time.Second}
	for name, setting := range map[string]dwell.QueueSetting{
		"RateLimit":           dwell.RateLimit(rate),
		"GroupRateLimit":      dwell.GroupRateLimit(rate),
		"ConcurrencyMax":      dwell.ConcurrencyMax(1),
		"GroupConcurrencyMax": dwell.GroupConcurrencyMax(2),
		"RoundRobin":          dwell.RoundRobin(true),
		"RecordHistory":       dwell.RecordHistory(false),
	} {
		wantError(t, old.Declare(ctx, setting), dwell.ErrServer, "ignored "+name)
		check(t, server.Client.Queue(name).Declare(ctx, setting))
	}
	check(t, old.Declare(ctx, dwell.Attempts(5), dwell.GroupConcurrencyMax(1)))
}

func TestDeclareNeedsNoPermissionToDescribe(t *testing.T) {
	check(t, queueOnOldServer(t, codes.PermissionDenied).Declare(t.Context(), dwell.ConcurrencyMax(1)))
}

func TestDeclareHasAnUnknownOutcomeIfItsSettingsCannotBeRead(t *testing.T) {
	err := queueOnOldServer(t, codes.NotFound).Declare(t.Context(), dwell.ConcurrencyMax(1))
	wantError(t, err, dwell.ErrOutcomeUnknown, "cannot describe the queue")
}
