#!/usr/bin/env bash
# amqp091-go 1.17.0 (Go module github.com/rabbitmq/amqp091-go) with automatic recovery: channel.go,
# `openChannelSession`.
#
# After a reconnect, a channel restores its prefetch count before it re-enables publisher confirms. If a message is
# published between the two steps, the client counts it as the first message to be confirmed, but the server starts
# counting at the next one. From then on, every confirm is attributed to the previous message. A message that the server
# rejected is reported as confirmed as soon as the next one is, and the last message gets no confirm, so `Wait` never
# returns. The documentation requires applications to wait for recovery before they call connection methods such as
# `Channel()`. Only a comment on an internal function mentions that publishing must wait too, and nothing enforces it.
#
# Requires go and its module proxy. The script includes a stub broker. Prints the observed behavior, and fails if it has
# changed.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cat >main.go <<'PROGRAM'
package main

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// A method is an AMQP class ID and method ID.
type method [2]uint16

var (
	connectionStart = method{10, 10}
	connectionTune  = method{10, 30}
	basicQos        = method{60, 10}
	basicPublish    = method{60, 40}
	basicAck        = method{60, 80}
	basicNack       = method{60, 120}
	confirmSelect   = method{85, 10}
)

// answers maps each request method to the method and arguments of its reply.
var answers = map[method]struct {
	method    method
	arguments []byte
}{
	{10, 11}:      {connectionTune, []byte{0, 10, 0, 0, 32, 0, 0, 0}},
	{10, 40}:      {method{10, 41}, []byte{0}},
	{20, 10}:      {method{20, 11}, []byte{0, 0, 0, 0}},
	basicQos:      {method{60, 11}, nil},
	confirmSelect: {method{85, 11}, nil},
}

func send(connection net.Conn, channel uint16, name method, arguments []byte) {
	frame := binary.BigEndian.AppendUint16([]byte{1}, channel)
	frame = binary.BigEndian.AppendUint32(frame, uint32(4+len(arguments)))
	frame = binary.BigEndian.AppendUint16(frame, name[0])
	frame = binary.BigEndian.AppendUint16(frame, name[1])
	connection.Write(append(append(frame, arguments...), 0xCE))
}

// playBroker serves one connection until it closes. Like RabbitMQ, it numbers messages from 1 once confirms are
// enabled. It nacks messages whose body is "refuse", and calls beforeQos before it replies to basic.qos.
func playBroker(connection net.Conn, beforeQos func()) {
	stream := bufio.NewReader(connection)
	io.CopyN(io.Discard, stream, 8)
	send(connection, 0, connectionStart, []byte("\x00\x09\x00\x00\x00\x00\x00\x00\x00\x05PLAIN\x00\x00\x00\x05en_US"))
	confirms, published := false, uint64(0)
	for {
		head := make([]byte, 7)
		if _, err := io.ReadFull(stream, head); err != nil {
			return
		}
		channel := binary.BigEndian.Uint16(head[1:])
		payload := make([]byte, binary.BigEndian.Uint32(head[3:])+1)
		io.ReadFull(stream, payload)
		switch head[0] {
		case 1:
			name := method{binary.BigEndian.Uint16(payload), binary.BigEndian.Uint16(payload[2:])}
			if name == basicQos {
				go func() {
					beforeQos()
					send(connection, channel, answers[name].method, answers[name].arguments)
				}()
			} else if answer, known := answers[name]; known {
				send(connection, channel, answer.method, answer.arguments)
			}
			confirms = confirms || name == confirmSelect
		case 3:
			if confirms {
				published++
				answer := basicAck
				if string(payload[:len(payload)-1]) == "refuse" {
					answer = basicNack
				}
				send(connection, channel, answer, append(binary.BigEndian.AppendUint64(nil, published), 0))
			}
		}
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	first, recovering, published := make(chan net.Conn, 1), make(chan struct{}), make(chan struct{})
	go func() {
		connection, _ := listener.Accept()
		first <- connection
		playBroker(connection, func() {})
		connection, _ = listener.Accept()
		playBroker(connection, sync.OnceFunc(func() {
			close(recovering)
			<-published
		}))
	}()

	recovery := &amqp.Recovery{ReconnectionConfig: &amqp.ReconnectionConfig{MaxRetryCount: 5, RetryInterval: time.Millisecond}}
	connection, err := amqp.DialConfig("amqp://"+listener.Addr().String(), amqp.Config{Recovery: recovery})
	check(err)
	channel, err := connection.Channel()
	check(err)
	check(channel.Qos(10, 0, false))
	check(channel.Confirm(false))
	states := make(chan *amqp.StateChanged, 10)
	connection.NotifyStateChange(states)
	publish := func(body string) *amqp.DeferredConfirmation {
		confirmation, err := channel.PublishWithDeferredConfirm("", "queue", false, false, amqp.Publishing{Body: []byte(body)})
		check(err)
		return confirmation
	}

	(<-first).Close()
	<-recovering
	early := publish("take")
	close(published)
	for state := range states {
		if state.To == amqp.StateOpen {
			break
		}
	}
	refused, taken := publish("refuse"), publish("take")
	// This call is a barrier, because its reply follows the confirms for the messages.
	check(channel.Qos(10, 0, false))
	for _, message := range []struct {
		name         string
		confirmation *amqp.DeferredConfirmation
	}{{"published during recovery", early}, {"refused by the server", refused}, {"confirmed by the server", taken}} {
		select {
		case <-message.confirmation.Done():
			fmt.Printf("%s: confirmed %t\n", message.name, message.confirmation.Acked())
		default:
			fmt.Printf("%s: no answer\n", message.name)
		}
	}
}
PROGRAM
go mod init finding
go get github.com/rabbitmq/amqp091-go@v1.17.0
go build -o finding .
# The timeout is needed because a client that blocks publishing during recovery would hang here.
seen=$(timeout 300 ./finding || echo "ended with $?")
echo "$seen"
expected="published during recovery: confirmed false
refused by the server: confirmed true
confirmed by the server: no answer"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: each answer went to the message before"
