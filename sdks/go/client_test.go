package dwell_test

import (
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dwell.example/dwell"
	"dwell.example/dwell/dwelltest"
	pb "dwell.example/dwell/dwellv1"
)

func TestNamespacesAreIsolated(t *testing.T) {
	ctx, server, jobs := setup(t)
	other := server.Namespace(t)
	otherJobs := other.Client.Queue("jobs")
	check(t, otherJobs.Declare(ctx))
	published := must(otherJobs.Publish(ctx, nil, dwell.Delay(time.Hour)))
	_, err := jobs.Recall(ctx, published.Handle)
	wantError(t, err, dwell.ErrInvalidArgument, other.Config.Namespace)
	other.Advance(time.Hour)
	equal(t, must(jobs.Receive(ctx, 0)), nil)
	m := must(must(otherJobs.Consume(ctx, nil)).Next(ctx))
	equal(t, m.Handle, published.Handle)
	check(t, m.Requeue(ctx))
}

func TestUnknownCallNamesTheRemedy(t *testing.T) {
	ctx, server, _ := setup(t)
	method := "/dwell.v1.Queues/FromANewerVersion"
	err := server.Client.Conn().Invoke(ctx, method, &pb.DescribeQueueRequest{}, &pb.DescribeQueueResponse{})
	wantError(t, err, dwell.ErrServer, "upgrade all nodes")
}

func TestGeneratedStubs(t *testing.T) {
	ctx, server, _ := setup(t)
	client := server.Namespace(t).Client
	request := &pb.DescribeQueueRequest{Queue: "jobs"}
	_, err := pb.NewQueuesClient(client.Conn()).DescribeQueue(ctx, request)
	wantError(t, err, dwell.ErrNotFound, "jobs")
	equal(t, status.Code(err), codes.NotFound)
	refused, _ := errors.AsType[*dwell.Error](err)
	equal(t, refused.Reason, "QUEUE_NOT_FOUND")
	equal(t, refused.Metadata["queue"], "jobs")

	check(t, client.Queue("jobs").Declare(ctx))
	must(client.Queue("jobs").Publish(ctx, nil))
	stream := must(pb.NewInventoryClient(client.Conn()).RecallMatching(ctx,
		&pb.RecallMatchingRequest{Selection: &pb.Selection{Queue: "jobs", All: true}}))
	progress := must(stream.Recv())
	for !progress.Done {
		progress = must(stream.Recv())
	}
	equal(t, progress.Mutated, 1)
	_, err = stream.Recv()
	equal(t, err, io.EOF)
}

func TestEverySettingCanBeSetAndReset(t *testing.T) {
	rate := dwell.Rate{Count: 5, Interval: time.Second}
	ctx, _, jobs := setup(t)
	before := must(jobs.Describe(ctx)).Details.Settings.String()
	check(t, jobs.Update(ctx, dwell.AttemptsMax(3), dwell.DeadLetter("failed"), dwell.ExponentialBackoff(time.Second, time.Hour),
		dwell.LeaseTimeout(time.Hour), dwell.WorkTimeout(time.Hour), dwell.DefaultDelay(time.Hour), dwell.MessageTTL(time.Hour),
		dwell.IdleTTL(time.Hour), dwell.DedupeWindow(time.Hour), dwell.MessagesMax(9), dwell.BytesMax(1<<20),
		dwell.Overflow(dwell.OverflowDropHead), dwell.Paused(true), dwell.RateLimit(rate), dwell.GroupRateLimit(rate),
		dwell.ConcurrencyMax(4), dwell.GroupConcurrencyMax(2), dwell.RoundRobin(true), dwell.RecordHistory(false)))
	equal(t, must(jobs.Describe(ctx)).Details.Settings.Backoff.CapMs, time.Hour.Milliseconds())
	check(t, jobs.Update(ctx, dwell.AttemptsMax(0), dwell.DeadLetter(""), dwell.FixedBackoff(0),
		dwell.LeaseTimeout(0), dwell.WorkTimeout(0), dwell.DefaultDelay(0), dwell.MessageTTL(0),
		dwell.IdleTTL(0), dwell.DedupeWindow(0), dwell.MessagesMax(0), dwell.BytesMax(0),
		dwell.Overflow(0), dwell.Paused(false), dwell.RateLimit(dwell.Rate{}), dwell.GroupRateLimit(dwell.Rate{}),
		dwell.ConcurrencyMax(0), dwell.GroupConcurrencyMax(0), dwell.RoundRobin(false), dwell.RecordHistory(true)))
	equal(t, must(jobs.Describe(ctx)).Details.Settings.String(), before)
}

// The test server has no TLS option, so a proxy terminates TLS in front of it.
func TestTLS(t *testing.T) {
	server := dwelltest.Start(t, nil)
	certificates := httptest.NewUnstartedServer(nil)
	certificates.EnableHTTP2 = true
	certificates.StartTLS()
	certificates.Close()
	listener := must(tls.Listen("tcp", "127.0.0.1:0", certificates.TLS))
	defer listener.Close()
	go proxy(listener, server.Config.Servers[0])

	t.Setenv("DWELL_SERVER", "https://"+listener.Addr().String())
	err := connect(t, dwell.Config{Timeout: 3 * time.Second}).Queue("jobs").Declare(t.Context())
	wantError(t, err, dwell.ErrUnavailable, "certificate")

	ca := filepath.Join(t.TempDir(), "ca.pem")
	check(t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificates.Certificate().Raw}), 0o600))
	t.Setenv("DWELL_TLS_CA", ca)
	// The advertised leader address does not speak TLS, so the client must stay with the proxy.
	jobs := connect(t, dwell.Config{}).Queue("jobs")
	check(t, jobs.Declare(t.Context()))
	must(jobs.Publish(t.Context(), []byte("a")))
	equal(t, string(must(must(jobs.Consume(t.Context(), nil)).Next(t.Context())).Body), "a")
}

func proxy(listener net.Listener, target string) {
	for {
		client, err := listener.Accept()
		if err != nil {
			return
		}
		server, err := net.Dial("tcp", target)
		if err != nil {
			client.Close()
			continue
		}
		go func() { _, _ = io.Copy(server, client); server.Close() }()
		go func() { _, _ = io.Copy(client, server); client.Close() }()
	}
}

func TestInvalidConfig(t *testing.T) {
	for text, config := range map[string]dwell.Config{
		"host:port":   {Servers: []string{"localhost"}},
		"credentials": {Servers: []string{"ada:hunter2@localhost:7600"}},
		"plain text":  {Servers: []string{"localhost:7600", "dwell.example:7600"}, Token: dwell.NewSecret("hunter2")},
		"no password": {User: "ada"},
		"only one":    {User: "ada", Token: dwell.NewSecret("hunter2")},
		"Namespace":   {Namespace: "a b"},
		"TokenFile":   {TokenFile: filepath.Join(t.TempDir(), "missing")},
	} {
		config.IgnoreEnvironment = true
		_, err := dwell.Connect(config)
		wantError(t, err, dwell.ErrInvalidArgument, text)
		equal(t, strings.Contains(err.Error(), "hunter2"), false)
	}
}

func TestSecretsAreRedacted(t *testing.T) {
	config := dwell.Config{Servers: []string{"dwell.example:7600"}, User: "ada", LoginWithoutTLS: true}
	check(t, json.Unmarshal([]byte(`"hunter2"`), &config.Password))
	text := fmt.Sprintf("%v %+[1]v %#[1]v %#v %s", config, connect(t, config), must(json.Marshal(config.Password)))
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q"} {
		text += fmt.Sprintf(verb, struct{ unexported dwell.Config }{config})
	}
	equal(t, strings.Contains(text, "hunter2"), false)
}

func TestSecretInPlaceOfPathIsNotEchoed(t *testing.T) {
	for _, name := range []string{"DWELL_TLS_KEY", "DWELL_TOKEN_FILE"} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("DWELL_TLS_CERTIFICATE", map[string]string{"DWELL_TLS_KEY": "README.md"}[name])
			t.Setenv(name, "hunter2")
			_, err := dwell.Connect(dwell.Config{})
			wantError(t, err, dwell.ErrInvalidArgument, "no such file")
			equal(t, strings.Contains(err.Error(), "hunter2"), false)
		})
	}
}

func TestClosedClient(t *testing.T) {
	ctx, server, jobs := setup(t)
	check(t, server.Client.Close())
	_, err := jobs.Publish(ctx, nil)
	wantError(t, err, dwell.ErrClosed, "")
	_, err = jobs.Consume(ctx, nil)
	wantError(t, err, dwell.ErrClosed, "")
}
