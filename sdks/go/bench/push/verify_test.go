package main

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"dwell.example/dwell"
	"dwell.example/dwell/dwelltest"
	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
)

// This test is in the benchmarks' module to keep the library out of the SDK's dependencies.
func TestEitherSecretVerifiesAnyBodyDuringARotation(t *testing.T) {
	type request struct {
		body   []byte
		header http.Header
	}
	requests := make(chan request, 1)
	endpoint := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		requests <- request{must(io.ReadAll(r.Body)), r.Header}
	}))
	defer endpoint.Close()
	ctx, client := t.Context(), dwelltest.Start(t, nil).Client
	next, other := strings.ReplaceAll(secret, "A", "B"), strings.ReplaceAll(secret, "A", "C")

	for _, settings := range []dwell.PushSettings{{Format: dwell.PushFormatEnvelope}, {Format: dwell.PushFormatRaw}} {
		queue := client.Queue(settings.Format.String())
		push := func(body string) request {
			must(queue.Publish(ctx, []byte(body)))
			return <-requests
		}
		settings.URL, settings.Secret = endpoint.URL, secret
		check(queue.Declare(ctx, dwell.Push(settings)))
		settings.Secret, settings.KeepPreviousSecret = next, true
		check(queue.Update(ctx, dwell.Push(settings)))
		for !strings.Contains(push("").header.Get("Webhook-Signature"), " ") {
			// The new secret applies shortly after the update.
		}
		for _, body := range []string{"", "text", `{"a": 1}`, "\xff\x00"} {
			got := push(body)
			for _, key := range []string{secret, next, other} {
				if err := must(webhooks.NewWebhook(key)).Verify(got.body, got.header); (err != nil) != (key == other) {
					t.Errorf("%v, body %q, secret %s: %v", settings.Format, body, key, err)
				}
			}
			content := envelope{Body: got.body}
			if settings.Format == dwell.PushFormatEnvelope {
				check(json.Unmarshal(got.body, &content))
			}
			if string(content.Body) != body {
				t.Errorf("%v: got body %q, want %q", settings.Format, content.Body, body)
			}
		}
	}
}
