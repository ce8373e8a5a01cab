package dwell_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"dwell.example/dwell"
	"dwell.example/dwell/dwelltest"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func wantError(t *testing.T, err, kind error, text string) {
	t.Helper()
	if !errors.Is(err, kind) || !strings.Contains(err.Error(), text) {
		t.Fatalf("got error %v, want %q containing %q", err, kind, text)
	}
}

// setup starts a server and declares a queue named "jobs".
func setup(t *testing.T, settings ...dwell.QueueSetting) (context.Context, *dwelltest.Server, *dwell.Queue) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	server := dwelltest.Start(t, nil)
	jobs := server.Client.Queue("jobs")
	check(t, jobs.Declare(ctx, settings...))
	return ctx, server, jobs
}

func connect(t *testing.T, config dwell.Config) *dwell.Client {
	client := must(dwell.Connect(config))
	t.Cleanup(func() { check(t, client.Close()) })
	return client
}
