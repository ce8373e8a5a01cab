package dwell

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "dwell.example/dwell/dwellv1"
)

const (
	// probeTimeout allows for slow name resolution. A slow address does not delay the others.
	probeTimeout = 15 * time.Second
	// redialInterval is the minimum time between connection attempts to one address during an outage.
	redialInterval = 50 * time.Millisecond
	// leaderRedialInterval applies instead while another node serves calls. The leader may never be reachable.
	leaderRedialInterval = time.Second
	// leaderWait is how long a new stream waits for a pending connection to the leader.
	leaderWait = 50 * time.Millisecond
	membersMax = 32
)

// conn is an established connection to one node.
type conn struct {
	*grpc.ClientConn
	address  string
	openedAt time.Time
	users    int // guarded by pool.mu
}

// pool selects the node that serves calls. New calls share one connection, which moves to the leader if that is
// reachable. A replaced connection is closed when its last call ends.
type pool struct {
	*options
	ctx    context.Context // ends when the pool is closed
	cancel context.CancelFunc

	mu        sync.Mutex
	current   *conn
	dialing   map[string]bool
	dialedAt  map[string]time.Time
	dialed    chan struct{} // closed and replaced whenever a connection attempt ends
	dialError error
	suspect   string // the address that failed most recently
	leader    string
	members   []string
	clusterID string
}

func newPool(o *options) *pool {
	p := &pool{options: o, dialing: map[string]bool{}, dialedAt: map[string]time.Time{}, dialed: make(chan struct{})}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

// acquire returns a connection, which the caller must release. It fails once every address has failed or ctx ends.
func (p *pool) acquire(ctx context.Context) (*conn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for waited := false; ; waited = true {
		if p.current != nil && p.current.GetState() != connectivity.Ready {
			// gRPC would reconnect with its own backoff, and only to the same node.
			p.replace(nil)
		}
		if err := errors.Join(ctx.Err(), p.ctx.Err()); err != nil {
			return nil, errors.Join(p.dialError, err)
		}
		if p.current != nil {
			p.current.users++
			return p.current, nil
		}
		if waited && len(p.dialing) == 0 && p.dialError != nil {
			return nil, p.dialError
		}
		for _, address := range slices.Concat(p.seeds, p.members) {
			p.startDial(address, redialInterval)
		}
		p.awaitDial(ctx, redialInterval)
	}
}

// acquireForStream is like acquire, but waits briefly for the leader because a stream stays on its connection.
func (p *pool) acquireForStream(ctx context.Context) (*conn, error) {
	c, err := p.acquire(ctx)
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	for end := time.Now().Add(leaderWait); p.dialing[p.leader] && time.Now().Before(end) && ctx.Err() == nil; {
		p.awaitDial(ctx, time.Until(end))
	}
	p.mu.Unlock()
	p.release(c)
	return p.acquire(ctx)
}

// awaitDial unlocks p.mu until a connection attempt ends or the limit passes.
func (p *pool) awaitDial(ctx context.Context, limit time.Duration) {
	dialed := p.dialed
	p.mu.Unlock()
	defer p.mu.Lock()
	select {
	case <-dialed:
	case <-ctx.Done():
	case <-time.After(limit):
	}
}

func (p *pool) release(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.users--; c.users == 0 && c != p.current {
		go c.Close()
	}
}

// retire stops using c for new calls.
func (p *pool) retire(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.current == c {
		p.suspect = c.address
		p.replace(nil)
	}
}

// replace requires p.mu.
func (p *pool) replace(c *conn) {
	if old := p.current; old != nil && old.users == 0 {
		go old.Close()
	}
	p.current = c
}

// startDial requires p.mu.
func (p *pool) startDial(address string, interval time.Duration) {
	if p.dialing[address] || time.Since(p.dialedAt[address]) < interval {
		return
	}
	p.dialing[address] = true
	// A partitioned node accepts connections but cannot serve calls, so the other nodes get a head start.
	yield := address == p.suspect && len(p.seeds)+len(p.members) > 1
	go func() {
		if yield {
			time.Sleep(redialInterval)
		}
		c, cluster, err := p.dial(address)
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.dialing, address)
		p.dialedAt[address] = time.Now()
		close(p.dialed)
		p.dialed = make(chan struct{})
		if err != nil {
			p.dialError = fmt.Errorf("cannot connect to %s: %s", address, status.Convert(err).Message())
			return
		}
		// Only failures are rate limited, so that a healthy leader is adopted as soon as it is reported.
		delete(p.dialedAt, address)
		if p.ctx.Err() != nil || p.current != nil && (address != p.leader || address == p.current.address) {
			go c.Close()
			return
		}
		p.dialError = nil
		p.replace(c)
		p.learnMembers(cluster)
	}()
}

// dial connects and verifies that the node responds. The status is nil if the node declined to report it.
func (p *pool) dial(address string) (*conn, *pb.GetClusterStatusResponse, error) {
	security := insecure.NewCredentials()
	if p.tls != nil {
		security = credentials.NewTLS(p.tls)
	}
	var cc *grpc.ClientConn
	var connected atomic.Bool
	probe := func() {
		ctx, cancel := context.WithTimeout(p.ctx, silenceMax)
		defer cancel()
		_, _ = grpc_health_v1.NewHealthClient(cc).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
	}
	cc, err := grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(silenceDetector{security, probe, &connected}),
		grpc.WithIdleTimeout(0),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(p.ctx, probeTimeout)
	defer cancel()
	cluster, err := pb.NewClusterClient(cc).GetClusterStatus(p.outgoing(ctx, address), &pb.GetClusterStatusRequest{})
	if err != nil && isTransient(status.Convert(err)) {
		_ = cc.Close()
		if p.tls == nil && connected.Load() {
			err = fmt.Errorf("%s; if the node requires TLS, set TLS or DWELL_TLS_CA", status.Convert(err).Message())
		}
		return nil, nil, err
	}
	return &conn{ClientConn: cc, address: address, openedAt: time.Now()}, cluster, nil
}

// learnMembers requires p.mu.
func (p *pool) learnMembers(cluster *pb.GetClusterStatusResponse) {
	if cluster == nil || !p.followLeader {
		return
	}
	leader := ""
	p.members = nil
	for _, member := range cluster.Members {
		address := member.ClientAddress
		if address != "" && p.allows(address) && !slices.Contains(p.seeds, address) && len(p.members) < membersMax {
			p.members = append(p.members, address)
		}
		if cluster.LeaderId != nil && member.NodeId == *cluster.LeaderId {
			leader = address
		}
	}
	if cluster.ClusterId != "" {
		p.clusterID = cluster.ClusterId
	}
	p.learnLeader(leader)
}

// learnLeader requires p.mu.
func (p *pool) learnLeader(address string) {
	if address == "" || !p.followLeader || !p.allows(address) {
		return
	}
	if p.leader = address; p.current != nil && p.current.address != address {
		p.startDial(address, leaderRedialInterval)
	}
}

// observe records the cluster ID and leader from response metadata.
func (p *pool) observe(md metadata.MD) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if id := firstValue(md, "dwell-cluster"); id != "" && id != p.clusterID {
		// The cluster at a seed address was replaced, so the discovered addresses are obsolete.
		p.clusterID, p.members, p.leader = id, nil, ""
	}
	p.learnLeader(firstValue(md, "dwell-leader"))
}

// outgoing adds the request metadata for a call to address.
func (p *pool) outgoing(ctx context.Context, address string) context.Context {
	var pairs []string
	if p.namespace != defaultNamespace {
		pairs = append(pairs, "dwell-namespace", p.namespace)
	}
	if p.authorization != nil {
		pairs = append(pairs, "authorization", p.authorization())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	// Another cluster may have taken over a discovered address.
	if p.clusterID != "" && !slices.Contains(p.seeds, address) {
		pairs = append(pairs, "dwell-cluster", p.clusterID)
	}
	return metadata.AppendToOutgoingContext(ctx, pairs...)
}

// bind returns a context that also ends when the pool is closed.
func (p *pool) bind(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(p.ctx, cancel)
	return ctx, func() { stop(); cancel() }
}

func (p *pool) close() {
	p.cancel()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.replace(nil)
}

func firstValue(md metadata.MD, key string) string {
	if values := md[key]; len(values) > 0 {
		return values[0]
	}
	return ""
}
