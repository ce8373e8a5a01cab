package dwell

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/credentials"
)

const (
	// tick is the interval between liveness checks. Silence is counted in ticks, so that a stall of this process does
	// not look like a dead node.
	tick = 500 * time.Millisecond
	// probeAfter is the silence after which the node is prompted. Nodes ping every second, but HTTP/2 proxies do not.
	probeAfter = 1500 * time.Millisecond
	// silenceMax is how long a node may send no bytes at all.
	silenceMax = 4 * time.Second
)

var errSilent = fmt.Errorf("nothing was received for %v", silenceMax)

// silenceDetector wraps transport credentials to close silent connections. gRPC's keepalive needs ten seconds.
type silenceDetector struct {
	credentials.TransportCredentials
	probe     func()       // makes a call that the node answers at once
	connected *atomic.Bool // set after the handshake
}

func (k silenceDetector) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	watched := &watchedConn{Conn: raw}
	conn, info, err := k.TransportCredentials.ClientHandshake(ctx, authority, watched)
	if err == nil {
		k.connected.Store(true)
		go watched.watch(k.probe)
	}
	return conn, info, err
}

func (k silenceDetector) Clone() credentials.TransportCredentials {
	return silenceDetector{k.TransportCredentials.Clone(), k.probe, k.connected}
}

// watchedConn is a connection that records whether bytes arrive.
type watchedConn struct {
	net.Conn
	heard, closed, silent atomic.Bool
}

func (c *watchedConn) Read(buffer []byte) (int, error) {
	n, err := c.Conn.Read(buffer)
	c.heard.Store(true)
	if err != nil && c.silent.Load() {
		err = errSilent
	}
	return n, err
}

func (c *watchedConn) Close() error {
	c.closed.Store(true)
	return c.Conn.Close()
}

func (c *watchedConn) watch(probe func()) {
	for silence := time.Duration(0); !c.closed.Load(); {
		time.Sleep(tick)
		if silence += tick; c.heard.Swap(false) {
			silence = 0
		}
		switch silence {
		case probeAfter:
			go probe()
		case silenceMax:
			c.silent.Store(true)
			_ = c.Close()
		}
	}
}
