// Command webhook receives pushed messages on PORT (8000), and verifies them with WEBHOOK_SECRET.
package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"

	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
)

var secret = os.Getenv("WEBHOOK_SECRET")

func verify(payload []byte, headers http.Header) ([]byte, error) {
	webhook, err := webhooks.NewWebhook(secret)
	if err != nil {
		return nil, err
	}
	if err := webhook.Verify(payload, headers); err != nil {
		return nil, err
	}
	var envelope struct {
		Body []byte `json:"body_base64"`
	}
	err = json.Unmarshal(payload, &envelope)
	return envelope.Body, err
}

func handle(w http.ResponseWriter, r *http.Request) {
	payload, err := io.ReadAll(r.Body)
	if err != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	body, err := verify(payload, r.Header)
	if err != nil {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	fmt.Println("received", string(body))
	w.WriteHeader(http.StatusNoContent)
}

func main() {
	if secret == "" {
		log.Fatal("set WEBHOOK_SECRET to the queue's signing secret")
	}
	listener, err := net.Listen("tcp", "127.0.0.1:"+cmp.Or(os.Getenv("PORT"), "8000"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("http://%s/hooks\n", listener.Addr())
	log.Fatal(http.Serve(listener, http.HandlerFunc(handle)))
}
