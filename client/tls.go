package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
)

// ErrTLS means that the server's certificate could not be verified, that the server
// refused the client's, or that only one side uses TLS. A call fails with it as soon as
// every address has had such a failure, because waiting would not help. It also matches
// [ErrUnavailable].
var ErrTLS = fmt.Errorf("TLS failure: %w", ErrUnavailable)

// WithTLS sets the TLS configuration for https addresses, such as the authorities to
// trust and a client certificate, and makes https the default for addresses without a
// scheme. A nil config trusts the system's authorities. WithTLS cannot be combined with
// [WithTransport], whose transport has its own configuration.
func WithTLS(config *tls.Config) Option {
	return func(o *options) {
		if o.tls = config; config == nil {
			o.tls = new(tls.Config)
		}
	}
}

var errServerUsesTLS = errors.New("the server uses TLS; use an https:// address")

// explainTLS describes err if it is a failure that ErrTLS stands for, and returns ""
// otherwise.
func explainTLS(err error) string {
	var (
		unverified *tls.CertificateVerificationError
		notTLS     tls.RecordHeaderError
		alert      *net.OpError
	)
	switch {
	case errors.Is(err, errServerUsesTLS),
		connect.CodeOf(err) == connect.CodePermissionDenied && strings.Contains(err.Error(), ": this server requires TLS"): // a node's own response
		return errServerUsesTLS.Error()
	case errors.As(err, &unverified):
		return "cannot verify the server's certificate: " + unverified.Err.Error()
	case errors.As(err, &notTLS) && notTLS.Conn != nil, errors.Is(err, http.ErrSchemeMismatch): // Conn is set for the first record
		return "the server does not use TLS; use an http:// address, or start the server with a certificate"
	case errors.As(err, &alert) && alert.Op == "remote error" && refusals[alert.Err.Error()]:
		return "the server refused the connection (" + alert.Err.Error() + "); check the client certificate and the TLS settings"
	}
	return ""
}

// refusals are the TLS alerts that a retry would get again. crypto/tls does not export
// the type of a received alert, so they are recognized by their text.
var refusals = func() map[string]bool {
	texts := map[string]bool{}
	// handshake_failure, the certificate alerts, unknown_ca, protocol_version, certificate_required, no_application_protocol
	for _, alert := range []tls.AlertError{40, 42, 43, 44, 45, 46, 48, 70, 116, 120} {
		texts[alert.Error()] = true
	}
	return texts
}()

// schemeCheckTimeout bounds the handshake that shows whether a server uses TLS, and is
// also how long its result is reused.
const schemeCheckTimeout = time.Second

// schemeDoer detects an http address whose server uses TLS. A node says so, but a proxy
// just closes the connection, as a restarting server does. So when that happens at an
// address that has never responded, schemeDoer attempts a handshake there. It sends no
// request over it.
type schemeDoer struct {
	next connect.HTTPClient
	// hosts has an entry for each http address. The map does not change.
	hosts map[string]*schemeCheck
}

type schemeCheck struct {
	responded atomic.Bool

	mu        sync.Mutex
	checkedAt time.Time
	usesTLS   bool
}

func newSchemeDoer(next connect.HTTPClient, urls []*url.URL) *schemeDoer {
	d := &schemeDoer{next: next, hosts: map[string]*schemeCheck{}}
	for _, u := range urls {
		if u.Scheme == "http" {
			d.hosts[u.Host] = new(schemeCheck)
		}
	}
	return d
}

func (d *schemeDoer) Do(req *http.Request) (*http.Response, error) {
	res, err := d.next.Do(req)
	switch check := d.hosts[req.URL.Host]; {
	case check == nil || check.responded.Load():
	case err == nil:
		check.responded.Store(true)
	case req.Context().Err() != nil || isDialError(err) || connect.CodeOf(err) != connect.CodeUnknown:
		// The server did not close the connection.
	case check.acceptsHandshake(req.Context(), req.URL.Host):
		return nil, errServerUsesTLS
	}
	return res, err
}

func (s *schemeCheck) acceptsHandshake(ctx context.Context, address string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.checkedAt) < schemeCheckTimeout {
		return s.usesTLS
	}
	ctx, cancel := context.WithTimeout(ctx, schemeCheckTimeout)
	defer cancel()
	conn, err := new(tls.Dialer).DialContext(ctx, "tcp", address)
	if err == nil {
		_ = conn.Close() // nothing was written
	}
	var unverified *tls.CertificateVerificationError
	s.checkedAt, s.usesTLS = time.Now(), err == nil || errors.As(err, &unverified)
	return s.usesTLS
}

func isDialError(err error) bool {
	var failed *net.OpError
	return errors.As(err, &failed) && failed.Op == "dial"
}
