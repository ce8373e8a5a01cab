// The examples have their own module to keep pgx and the Standard Webhooks library out of the SDK's dependencies.
package examples

import (
	"bufio"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dwell.example/dwell"
	"dwell.example/dwell/dwelltest"
)

func TestWorkersRunUntilSignalled(t *testing.T) {
	// Between two lines of output, one message waits for the clock.
	for _, example := range []struct {
		name, queue string
		lines       []string
	}{
		{"ordertimeout", "timeouts", []string{"shipped order-7", "cancelled order-8"}},
		{"retries", "invoices", []string{"the mail server is down", "sent to ada@example.com"}},
		{"jobs", "reindex", []string{"saved two drafts", "the index is busy", "indexed draft 2"}},
		{"nightly", "batches", []string{"running backup"}},
	} {
		t.Run(example.name, func(t *testing.T) {
			t.Parallel()
			server := dwelltest.Start(t, nil)
			program, readLine := start(t, example.name, "DWELL_SERVER="+server.Config.Servers[0])
			equal(t, readLine(), example.lines[0])
			for _, line := range example.lines[1:] {
				for waiting := false; !waiting; {
					info, err := server.Client.Queue(example.queue).Describe(t.Context())
					equal(t, err, nil)
					waiting = info.Scheduled > 0
				}
				server.Advance(2 * time.Second)
				equal(t, readLine(), line)
			}
			equal(t, program.Process.Signal(os.Interrupt), nil)
			equal(t, program.Wait(), nil)
		})
	}
}

func TestWebhookAcceptsOnlySignedRequests(t *testing.T) {
	secret := "whsec_" + strings.Repeat("A", 32)
	_, readLine := start(t, "webhook", "PORT=0", "WEBHOOK_SECRET="+secret)
	url := readLine()
	response, err := http.Post(url, "application/json", strings.NewReader(`{"body_base64": ""}`))
	equal(t, err, nil)
	defer response.Body.Close()
	equal(t, response.StatusCode, http.StatusUnauthorized)

	hooks := dwelltest.Start(t, nil).Client.Queue("hooks")
	equal(t, hooks.Declare(t.Context(), dwell.Push(dwell.PushSettings{URL: url, Secret: secret})), nil)
	_, err = hooks.Publish(t.Context(), []byte("order 17"))
	equal(t, err, nil)
	equal(t, readLine(), "received order 17")
}

// start builds an example, and runs it until the test ends.
func start(t *testing.T, name string, env ...string) (program *exec.Cmd, readLine func() string) {
	binary := filepath.Join(t.TempDir(), name)
	if output, err := exec.Command("go", "build", "-ldflags=-s", "-o", binary, "./"+name).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	program = exec.CommandContext(t.Context(), binary)
	program.Env, program.Stderr = env, t.Output()
	stdout, err := program.StdoutPipe()
	equal(t, err, nil)
	equal(t, program.Start(), nil)
	t.Cleanup(func() { _ = program.Wait() })
	lines := bufio.NewScanner(stdout)
	return program, func() string {
		lines.Scan()
		return lines.Text()
	}
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}
