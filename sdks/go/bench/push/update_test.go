package main

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"dwell.example/dwell"
	"dwell.example/dwell/dwelltest"
)

// The test server's clock does not advance, so an abandoned consumer's session would never time out.
func TestUpdatesInQuickSuccessionLeaveOneConsumer(t *testing.T) {
	endpoint := httptest.NewServer(http.HandlerFunc(verify))
	defer endpoint.Close()
	ctx, queue := t.Context(), dwelltest.Start(t, nil).Client.Queue("hooks")
	check(queue.Declare(ctx))
	for update := range uint32(100) {
		check(queue.Update(ctx, dwell.Push(dwell.PushSettings{URL: endpoint.URL, Secret: secret, Concurrency: update + 1})))
	}
	must(queue.Publish(ctx, nil))
	await(ctx, queue, func(info dwell.QueueInfo) bool { return info.Consumers == 1 && info.Ready+info.Leased == 0 })
}
