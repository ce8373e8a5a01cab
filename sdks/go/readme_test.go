package dwell_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// readmeHarness runs the README's fragments. Each gets a queue with one message, whose delivery stops a worker.
const readmeHarness = `package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"dwell.example/dwell"
	"dwell.example/dwell/dwelltest"
	"dwell.example/dwell/dwellv1"
)

var errNoSuchAddress, errThrottled = errors.New("no such address"), errors.New("throttled")

func sendMail(context.Context, []byte) error { return syscall.Kill(os.Getpid(), syscall.SIGTERM) }

func TestProgram(t *testing.T) {
	t.Setenv("DWELL_SERVER", dwelltest.Start(t, nil).Config.Servers[0])
	main()
}

func run(t *testing.T, example func(context.Context, *dwell.Client, *dwell.Queue) error) {
	ctx, client := t.Context(), dwelltest.Start(t, nil).Client
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	mails := client.Queue("mails")
	declared := mails.Declare(ctx)
	_, published := mails.Publish(ctx, nil, dwell.ID("last"))
	if err := errors.Join(declared, published, example(ctx, client, mails)); err != nil {
		t.Fatal(err)
	}
}
`

func TestReadmeExamples(t *testing.T) {
	t.Parallel()
	checkout, module := must(os.Getwd()), t.TempDir()
	files := map[string]string{
		"go.mod":       strings.Replace(string(must(os.ReadFile("go.mod"))), "module dwell.example/dwell", "module example", 1),
		"go.sum":       string(must(os.ReadFile("go.sum"))),
		"main_test.go": readmeHarness,
	}
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(string(must(os.ReadFile("README.md"))), -1)
	examples := len(blocks)
	for i, block := range blocks {
		switch code := block[1]; {
		case strings.HasPrefix(code, "package main"):
			files["main.go"] = code
		case strings.HasPrefix(code, "func Test"):
			files["main_test.go"] += code
		case strings.HasPrefix(code, "type "), strings.HasPrefix(code, "func "):
			files["main_test.go"] += code
			examples--
		default:
			files["main_test.go"] += fmt.Sprintf("func TestBlock%d(t *testing.T) { run(t, func(ctx context.Context, "+
				"client *dwell.Client, mails *dwell.Queue) error {\n%s\nreturn nil }) }\n", i+1, code)
		}
	}
	for name, content := range files {
		check(t, os.WriteFile(filepath.Join(module, name), []byte(content), 0o600))
	}
	var output []byte
	for _, args := range [][]string{
		{"mod", "edit", "-require", "dwell.example/dwell@v0.0.0", "-replace", "dwell.example/dwell=" + checkout},
		{"mod", "tidy"},
		{"test", "-v", "-count=1", "-timeout=5m"},
	} {
		command := exec.Command("go", args...)
		command.Dir = module
		var err error
		if output, err = command.CombinedOutput(); err != nil {
			t.Fatalf("%v: %v\n%s", command, err, output)
		}
	}
	if strings.Count(string(output), "--- PASS") != examples || !strings.Contains(string(output), "\ndone\n") {
		t.Fatalf("expected %d examples to pass and the quick start to print \"done\":\n%s", examples, output)
	}
}
