package dwell_test

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"dwell.example/dwell"
	pb "dwell.example/dwell/dwellv1"
)

func writeFile(t *testing.T, content []byte) string {
	path := filepath.Join(t.TempDir(), "file")
	check(t, os.WriteFile(path, content, 0o600))
	return path
}

// selfSigned returns the paths of a certificate for name and 127.0.0.1, and of its key.
func selfSigned(t *testing.T, name string) (certificate, key string) {
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
	}
	write := func(kind string, der []byte) string {
		return writeFile(t, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	return write("CERTIFICATE", must(x509.CreateCertificate(rand.Reader, template, template, public, private))),
		write("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(private)))
}

// reserveAddress returns an address for a server. An accepted connection stops the kernel from reassigning its port.
func reserveAddress(t *testing.T) string {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	dialed, accepted := must(net.Dial("tcp", listener.Addr().String())), must(listener.Accept())
	t.Cleanup(func() { dialed.Close(); accepted.Close() })
	return listener.Addr().String()
}

// startSecureNode runs a node with TLS and the user "worker", and points the DWELL_* variables to it. The context ends
// if the node exits. Neither the test server nor `dwell dev` accepts client certificates or tokens.
func startSecureNode(t *testing.T, settings ...string) context.Context {
	address := reserveAddress(t)
	certificate, key := selfSigned(t, "node")
	node := exec.CommandContext(t.Context(), cmp.Or(os.Getenv("DWELL_BINARY"), "dwell"), "server", "--data-dir", t.TempDir(),
		"--client-address", address, "--peer-address", reserveAddress(t), "--http-address", reserveAddress(t))
	node.Env = append(settings, "DWELL_AMQP_ENABLED=false", "DWELL_API_ENABLED=false", "DWELL_DISK_FREE_WATERMARK_BYTES=0",
		"DWELL_CLIENT_TLS_CERTIFICATE_FILE="+certificate, "DWELL_CLIENT_TLS_KEY_FILE="+key,
		"DWELL_AUTHENTICATION=true", "DWELL_INITIAL_PASSWORD_FILE="+writeFile(t, []byte("admin-password")))
	node.Stderr = t.Output()
	check(t, node.Start())
	ctx, exited := context.WithCancel(context.Background())
	go func() { _ = node.Wait(); exited() }()
	t.Cleanup(func() { <-ctx.Done() })

	t.Setenv("DWELL_SERVER", address)
	t.Setenv("DWELL_TLS_CA", certificate)
	admin := connect(t, dwell.Config{User: "admin", Password: dwell.NewSecret("admin-password"), Timeout: time.Hour})
	// AddUser is not retried, so an idempotent call waits for the node to elect itself.
	check(t, admin.Queue("jobs").Declare(ctx))
	must(pb.NewUsersClient(admin.Conn()).AddUser(ctx,
		&pb.AddUserRequest{User: "worker", Permission: &pb.Permission{Write: "jobs", Read: "jobs"}}))
	return ctx
}

// wantWorker checks that unary calls and streams have the permissions of the user "worker".
func wantWorker(ctx context.Context, t *testing.T, client *dwell.Client) {
	jobs := client.Queue("jobs")
	must(jobs.Publish(ctx, []byte("a")))
	m := must(must(jobs.Consume(ctx, nil)).Next(ctx))
	equal(t, string(m.Body), "a")
	check(t, m.Ack(ctx))
	wantError(t, client.Queue("other").Declare(ctx), dwell.ErrPermissionDenied, "worker")
}

func TestClientCertificate(t *testing.T) {
	certificate, key := selfSigned(t, "worker")
	ctx := startSecureNode(t, "DWELL_CLIENT_TLS_CA_FILE="+certificate, "DWELL_CLIENT_TLS_CERTIFICATE_REQUIRED=false")
	_, err := connect(t, dwell.Config{}).Queue("jobs").Describe(ctx)
	wantError(t, err, dwell.ErrUnauthenticated, "")

	plain := dwell.Config{Servers: []string{os.Getenv("DWELL_SERVER")}, IgnoreEnvironment: true, Timeout: 3 * time.Second}
	wantError(t, connect(t, plain).Queue("jobs").Declare(ctx), dwell.ErrUnavailable, "DWELL_TLS_CA")

	t.Setenv("DWELL_TLS_CERTIFICATE", certificate)
	t.Setenv("DWELL_TLS_KEY", key)
	wantWorker(ctx, t, connect(t, dwell.Config{}))
}

func TestInlineToken(t *testing.T) {
	encode := base64.RawURLEncoding.EncodeToString
	public, private, _ := ed25519.GenerateKey(nil)
	jwks := writeFile(t, fmt.Appendf(nil, `{"keys": [{"kty": "OKP", "crv": "Ed25519", "x": %q}]}`, encode(public)))
	ctx := startSecureNode(t, "DWELL_JWKS_FILE="+jwks, "DWELL_JWT_ISSUER=issuer", "DWELL_JWT_AUDIENCE=dwell")
	login := func(validFor time.Duration) *dwell.Client {
		claims := fmt.Appendf(nil, `{"iss": "issuer", "aud": "dwell", "sub": "worker", "exp": %d}`, time.Now().Add(validFor).Unix())
		content := encode([]byte(`{"alg": "EdDSA"}`)) + "." + encode(claims)
		// A token that was read from a file often ends with a newline.
		return connect(t, dwell.Config{Token: dwell.NewSecret(content + "." + encode(ed25519.Sign(private, []byte(content))) + "\n")})
	}
	_, err := login(-time.Hour).Queue("jobs").Describe(ctx)
	wantError(t, err, dwell.ErrUnauthenticated, "")
	wantWorker(ctx, t, login(time.Hour))
}
