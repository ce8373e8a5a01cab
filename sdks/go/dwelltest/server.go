// Package dwelltest runs a real Dwell server with a manual clock, for tests.
//
// [Server.Advance] moves the clock, and runs the application's workers and outbox until nothing is due.
//
// The package starts `dwell test-server` from the DWELL_BINARY environment variable, or else from the PATH.
package dwelltest

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"dwell.example/dwell"
	pb "dwell.example/dwell/dwellv1"
)

// Options holds the options of [Start].
type Options struct {
	// StartAt is the initial time, in the years 2020 to 9999. Defaults to the system time.
	StartAt time.Time
}

// Server is a namespace of a test server. Its clock is paused until [Server.Advance] moves it.
//
// Its methods fail the test on an error, so call them from the test's goroutine.
type Server struct {
	// Client is connected to the namespace, and is closed when the test ends.
	Client *dwell.Client
	// Config connects further clients. It ignores the DWELL_* variables, which may point to a real cluster.
	Config dwell.Config

	t testing.TB
}

// Start runs a server on a free port until the test ends. The options may be nil.
func Start(t testing.TB, options *Options) *Server {
	t.Helper()
	args := []string{"test-server"}
	if options != nil && !options.StartAt.IsZero() {
		args = append(args, "--start-at="+strconv.FormatInt(options.StartAt.UnixMilli(), 10))
	}
	ctx, stop := context.WithCancel(context.Background())
	t.Cleanup(stop)
	server := dwellCommand(ctx, args...)
	// An interrupt lets the server delete its data.
	server.Cancel = func() error { return server.Process.Signal(os.Interrupt) }
	server.WaitDelay = 30 * time.Second
	var log bytes.Buffer
	server.Stderr = &log
	output, err := server.StdoutPipe()
	if err == nil {
		err = server.Start()
	}
	if err != nil {
		t.Fatalf("dwelltest: cannot start the server; add `dwell` to the PATH or set DWELL_BINARY: %v", err)
	}
	stopWatchdog := startWatchdog(server.Process.Pid)
	t.Cleanup(func() {
		stopWatchdog()
		stop()
		_ = server.Wait()
	})
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if rest, ok := strings.CutPrefix(lines.Text(), "export DWELL_SERVER="); ok {
			address, _, _ := strings.Cut(rest, " ")
			return connect(t, dwell.Config{Servers: []string{address}, IgnoreEnvironment: true})
		}
	}
	err = server.Wait()
	t.Fatalf("dwelltest: %v exited before it was ready (%v): %s", server, err, &log)
	return nil
}

// dwellCommand returns a command that does not inherit the DWELL_* variables, which may point to a real cluster.
func dwellCommand(ctx context.Context, args ...string) *exec.Cmd {
	command := exec.CommandContext(ctx, cmp.Or(os.Getenv("DWELL_BINARY"), "dwell"), args...)
	command.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "DWELL_") })
	return command
}

// startWatchdog stops the server if the test process dies without running its cleanups, for example on a timeout. The
// kernel then closes the watchdog's input. Without a POSIX shell, there is no watchdog.
func startWatchdog(pid int) (stop func()) {
	watchdog := exec.Command("/bin/sh", "-c", fmt.Sprintf("read -r line; kill %d", pid))
	if _, err := watchdog.StdinPipe(); err != nil || watchdog.Start() != nil {
		return func() {}
	}
	return func() {
		_ = watchdog.Process.Kill()
		_ = watchdog.Wait()
	}
}

func connect(t testing.TB, config dwell.Config) *Server {
	t.Helper()
	config.Logger = slog.New(slog.NewTextHandler(&testLog{t: t}, nil))
	client, err := dwell.Connect(config)
	check(t, err)
	t.Cleanup(func() {
		if err := client.Close(); err != nil {
			t.Errorf("dwelltest: %v", err)
		}
	})
	return &Server{Client: client, Config: config, t: t}
}

// testLog writes to the test's output. It drops late lines, because writing after a test has ended panics.
type testLog struct{ t testing.TB }

func (l *testLog) Write(line []byte) (int, error) {
	if l.t.Context().Err() != nil {
		return len(line), nil
	}
	return l.t.Output().Write(line)
}

// Namespace creates an empty namespace with its own clock, so that subtests can share one server.
func (s *Server) Namespace(t testing.TB) *Server {
	t.Helper()
	config, namespaces := s.Config, pb.NewNamespacesClient(s.Client.Conn())
	config.Namespace = "test-" + rand.Text()
	_, err := namespaces.CreateNamespace(t.Context(), &pb.CreateNamespaceRequest{Name: config.Namespace})
	check(t, err)
	t.Cleanup(func() {
		_, err := namespaces.DeleteNamespace(context.Background(), &pb.DeleteNamespaceRequest{Name: config.Namespace})
		check(t, err)
	})
	child := connect(t, config)
	// Advance is not retried, so a read waits for the namespace to elect a leader. It normally ends with NotFound.
	_, _ = child.Client.Queue("dwelltest").Describe(t.Context())
	return child
}

// Now returns the time on the server's clock. Base absolute times on it instead of on [time.Now].
func (s *Server) Now() time.Time {
	s.t.Helper()
	response, err := pb.NewTimeClient(s.Client.Conn()).AdvanceClock(s.t.Context(), &pb.AdvanceClockRequest{})
	check(s.t, err)
	return time.UnixMilli(response.ClusterTimeMs)
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("dwelltest: %v", err)
	}
}
