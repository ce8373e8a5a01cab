package dwell

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// Config holds the options of a [Client]. Empty fields are read from the environment variables named below.
type Config struct {
	// Servers lists node addresses as host:port. The prefix https:// enables TLS. Defaults to the comma-separated
	// DWELL_SERVER, or else to 127.0.0.1:7600.
	Servers []string
	// Namespace defaults to DWELL_NAMESPACE, or else to "default".
	Namespace string

	// User is the name to authenticate as (DWELL_USER). Set at most one of User, Token and TokenFile.
	User string
	// Password is the password of User (DWELL_PASSWORD, or the first line of DWELL_PASSWORD_FILE).
	Password Secret
	// Token is a bearer token.
	Token Secret
	// TokenFile is the path of a bearer token, which is reread for each call to pick up renewals (DWELL_TOKEN_FILE).
	TokenFile string

	// TLS enables TLS. If nil, DWELL_TLS_CA, DWELL_TLS_CERTIFICATE and DWELL_TLS_KEY name the PEM files to use.
	TLS *tls.Config
	// LoginWithoutTLS allows sending credentials to remote hosts in plain text (DWELL_LOGIN_WITHOUT_TLS).
	LoginWithoutTLS bool

	// Timeout limits how long a call is retried, even if its context allows longer. Defaults to 30 seconds.
	Timeout time.Duration
	// DisableFollowLeader restricts connections to Servers. Nodes then forward calls to the leader.
	DisableFollowLeader bool
	// IgnoreEnvironment disables the DWELL_* variables.
	IgnoreEnvironment bool
	// Logger receives warnings about outages and failed handlers. Defaults to [slog.Default].
	Logger *slog.Logger
}

// Secret holds a password or token, and is redacted when it is formatted, logged or marshaled. The zero value is empty.
type Secret struct {
	// Package fmt cannot call Format through an unexported field. It then prints only the address of this pointer.
	value *string
}

const redacted = "[redacted]"

// NewSecret returns a Secret that holds value.
func NewSecret(value string) Secret { return Secret{&value} }

func (s Secret) reveal() string { return *cmp.Or(s.value, new(string)) }

// Format writes a placeholder for every verb.
func (Secret) Format(state fmt.State, _ rune) { _, _ = io.WriteString(state, redacted) }

// MarshalText returns a placeholder.
func (Secret) MarshalText() ([]byte, error) { return []byte(redacted), nil }

// UnmarshalText sets the value, so that a Secret can be read from a configuration file.
func (s *Secret) UnmarshalText(text []byte) error {
	*s = NewSecret(string(text))
	return nil
}

const defaultNamespace = "default"

var namespacePattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

// options is a validated Config.
type options struct {
	seeds         []string
	namespace     string
	authorization func() string // nil without credentials
	tls           *tls.Config
	loopbackOnly  bool
	followLeader  bool
	timeout       time.Duration
	log           *slog.Logger
}

func (c Config) getenv(name string) string {
	if c.IgnoreEnvironment {
		return ""
	}
	return os.Getenv(name)
}

func (c Config) resolve() (*options, error) {
	o := &options{
		namespace:    cmp.Or(c.Namespace, c.getenv("DWELL_NAMESPACE"), defaultNamespace),
		followLeader: !c.DisableFollowLeader,
		timeout:      cmp.Or(c.Timeout, 30*time.Second),
		log:          cmp.Or(c.Logger, slog.Default()),
	}
	if err := nonNegative("Timeout", c.Timeout); err != nil {
		return nil, err
	}
	if !namespacePattern.MatchString(o.namespace) {
		return nil, newError(ErrInvalidArgument,
			"Namespace must be 1 to 63 letters, digits, '-', '_' or '.', starting with a letter or digit (got %q)", o.namespace)
	}
	https := false
	servers := cmp.Or(strings.Join(c.Servers, ","), c.getenv("DWELL_SERVER"), "127.0.0.1:7600")
	for server := range strings.SplitSeq(servers, ",") {
		address, secure := strings.CutPrefix(strings.TrimSpace(server), "https://")
		address = strings.TrimSuffix(strings.TrimPrefix(address, "http://"), "/")
		if strings.Contains(address, "@") {
			return nil, newError(ErrInvalidArgument, "Servers must not contain credentials; set User and Password")
		}
		host, port, _ := net.SplitHostPort(address)
		if _, err := strconv.ParseUint(port, 10, 16); err != nil || host == "" {
			return nil, newError(ErrInvalidArgument, "Servers must be host:port, such as 127.0.0.1:7600 (got %q)", server)
		}
		o.seeds, https = append(o.seeds, address), https || secure
	}
	var err error
	if o.tls, err = c.resolveTLS(https); err != nil {
		return nil, err
	}
	if o.authorization, err = c.resolveLogin(); err != nil {
		return nil, err
	}
	optIn := slices.Contains([]string{"1", "true", "yes"}, strings.ToLower(c.getenv("DWELL_LOGIN_WITHOUT_TLS")))
	o.loopbackOnly = o.authorization != nil && o.tls == nil && !c.LoginWithoutTLS && !optIn
	for _, address := range o.seeds {
		if !o.allows(address) {
			return nil, newError(ErrInvalidArgument,
				"refusing to send credentials to %s in plain text; set TLS or DWELL_TLS_CA, or set LoginWithoutTLS", address)
		}
	}
	return o, nil
}

// allows reports whether the credentials may be sent to address.
func (o *options) allows(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip, _ := netip.ParseAddr(host)
	return !o.loopbackOnly || host == "localhost" || ip.IsLoopback()
}

func (c Config) resolveTLS(required bool) (*tls.Config, error) {
	if c.TLS != nil {
		return c.TLS.Clone(), nil
	}
	ca, certificate, key := c.getenv("DWELL_TLS_CA"), c.getenv("DWELL_TLS_CERTIFICATE"), c.getenv("DWELL_TLS_KEY")
	if !required && ca+certificate+key == "" {
		return nil, nil
	}
	config := &tls.Config{}
	if ca != "" {
		pem, err := readFile("DWELL_TLS_CA", ca)
		if err != nil {
			return nil, err
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM([]byte(pem)) {
			return nil, newError(ErrInvalidArgument, "DWELL_TLS_CA must name a PEM certificate file (got %q)", ca)
		}
	}
	if certificate+key != "" {
		pair, err := tls.LoadX509KeyPair(certificate, key)
		if err != nil {
			err = withoutPath(err)
			return nil, newError(ErrInvalidArgument,
				"DWELL_TLS_CERTIFICATE and DWELL_TLS_KEY must name a PEM key pair: %v", err).because(err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

func (c Config) resolveLogin() (func() string, error) {
	token := c.Token.reveal()
	if c.User == "" && token == "" && c.TokenFile == "" {
		c.User, c.TokenFile = c.getenv("DWELL_USER"), c.getenv("DWELL_TOKEN_FILE")
	}
	switch {
	case c.User != "" && (token != "" || c.TokenFile != ""), token != "" && c.TokenFile != "":
		return nil, newError(ErrInvalidArgument, "set only one of User, Token and TokenFile")
	case c.User == "" && c.Password.reveal() != "":
		return nil, newError(ErrInvalidArgument, "Password requires User or DWELL_USER")
	case token != "":
		return func() string { return "Bearer " + strings.TrimSpace(token) }, nil
	case c.TokenFile != "":
		return tokenFile(c.TokenFile)
	case c.User == "":
		return nil, nil
	}
	password := cmp.Or(c.Password.reveal(), c.getenv("DWELL_PASSWORD"))
	if path := c.getenv("DWELL_PASSWORD_FILE"); password == "" && path != "" {
		text, err := readFile("DWELL_PASSWORD_FILE", path)
		if err != nil {
			return nil, err
		}
		password, _, _ = strings.Cut(text, "\n")
		password = strings.TrimSuffix(password, "\r")
	}
	if password == "" {
		return nil, newError(ErrInvalidArgument,
			"no password for user %q; set Password, DWELL_PASSWORD or DWELL_PASSWORD_FILE", c.User)
	}
	basic := "Basic " + base64.StdEncoding.EncodeToString([]byte(c.User+":"+password))
	return func() string { return basic }, nil
}

func tokenFile(path string) (func() string, error) {
	first, err := readFile("TokenFile", path)
	if err != nil {
		return nil, err
	}
	var last atomic.Value
	last.Store(strings.TrimSpace(first))
	return func() string {
		// The file may be briefly empty or missing while the token is being renewed.
		text, _ := os.ReadFile(path)
		if token := strings.TrimSpace(string(text)); token != "" {
			last.Store(token)
		}
		return "Bearer " + last.Load().(string)
	}, nil
}

func readFile(parameter, path string) (string, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		err = withoutPath(err)
		return "", newError(ErrInvalidArgument, "cannot read %s: %v", parameter, err).because(err)
	}
	return string(content), nil
}

// withoutPath removes the path from a file error, because a user may have passed a secret in its place.
func withoutPath(err error) error {
	if failure, ok := errors.AsType[*os.PathError](err); ok {
		return failure.Err
	}
	return err
}
