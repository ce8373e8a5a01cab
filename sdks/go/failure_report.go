package dwell

import (
	"fmt"
	"go/token"
	"os"
	"reflect"
	"strings"
	"sync"
)

const (
	errorBytesMax      = 1024
	stackTraceBytesMax = 8192
	workerBytesMax     = 255
	causesMax          = 32
)

// failureReport is the description of a failed attempt that the server stores.
type failureReport struct{ error, stackTrace, worker string }

var defaultWorkerName = sync.OnceValue(func() string {
	host, _ := os.Hostname()
	return fmt.Sprintf("%s:%d", host, os.Getpid())
})

// newFailureReport describes err and its causes within the server's limits. The report is empty if err is nil.
func newFailureReport(err error, worker string) failureReport {
	if err == nil {
		return failureReport{}
	}
	text, stackTrace, chain := describe(err), "", []error{err}
	for i := 0; i < min(len(chain), causesMax); i++ {
		cause := chain[i]
		if cause == nil {
			continue
		}
		// Most wrappers already repeat the text of their cause.
		brief := fmt.Sprint(cause)
		if !strings.Contains(text, brief) {
			text += "; caused by " + describe(cause)
		}
		// By convention, an error that has recorded a stack prints it for %+v.
		if verbose := fmt.Sprintf("%+v", cause); stackTrace == "" && verbose != brief {
			// A long message must not displace the frames that follow it.
			stackTrace = strings.Replace(verbose, brief, truncate(brief, errorBytesMax), 1)
		}
		switch cause := cause.(type) {
		case *panicError:
			stackTrace = cause.stack
		case interface{ Unwrap() error }:
			chain = append(chain, cause.Unwrap())
		case interface{ Unwrap() []error }:
			chain = append(chain, cause.Unwrap()...)
		}
	}
	return failureReport{truncate(text, errorBytesMax), truncate(stackTrace, stackTraceBytesMax), truncate(worker, workerBytesMax)}
}

// panicError is the error of a handler that did not return.
type panicError struct{ text, stack string }

func (e *panicError) Error() string { return e.text }

// describe prefixes an error with its type, unless the type is unexported, like that of [errors.New], or just named Error.
func describe(err error) string {
	if v, ok := err.(*verdict); ok {
		err = v.err
	}
	t := reflect.TypeOf(err)
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if token.IsExported(t.Name()) && t.Name() != "Error" {
		return fmt.Sprintf("%s: %v", t.Name(), err)
	}
	return fmt.Sprint(err)
}

// truncate returns valid UTF-8 of at most bytesMax bytes.
func truncate(text string, bytesMax int) string {
	text = strings.ToValidUTF8(text, "\uFFFD")
	return strings.ToValidUTF8(text[:min(len(text), bytesMax)], "")
}
