package dwell

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
)

// FetchError omits its cause from its text, and prints a stack for %+v.
type FetchError struct{ cause error }

func (e FetchError) Error() string { return "fetch failed" }
func (e FetchError) Unwrap() error { return e.cause }

func (e FetchError) Format(out fmt.State, _ rune) {
	if fmt.Fprint(out, e.Error()); out.Flag('+') {
		fmt.Fprint(out, "\nfetch.go:7")
	}
}

func TestFailureReportHasCausesAndStackWithinLimits(t *testing.T) {
	const stack = "fetch failed\nfetch.go:7"
	euros := func(count int) string { return strings.Repeat("€", count) }
	for err, want := range map[error]failureReport{
		nil:                                   {},
		fmt.Errorf("read: %w", io.EOF):        {"read: EOF", "", "w"},
		Reject(FetchError{io.EOF}):            {"FetchError: fetch failed; caused by EOF", stack, "w"},
		errors.Join(io.EOF, FetchError{}):     {"EOF\nfetch failed", stack, "w"},
		&panicError{euros(9000), euros(9000)}: {euros(1024 / 3), euros(8192 / 3), "w"},
	} {
		if got := newFailureReport(err, "w"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

type tracedError struct{ error }

func (e tracedError) Format(out fmt.State, _ rune) {
	if fmt.Fprint(out, e.Error()); out.Flag('+') {
		fmt.Fprint(out, "\nfetch.go:7")
	}
}

func TestLongMessageDoesNotDisplaceFrames(t *testing.T) {
	report := newFailureReport(tracedError{errors.New(strings.Repeat("x", 9000))}, "w")
	if !strings.HasSuffix(report.stackTrace, "fetch.go:7") {
		t.Error("the stack trace has no frames")
	}
}
