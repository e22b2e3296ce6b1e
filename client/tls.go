package client

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"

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

var errServerUsesTLS = errors.New("the server uses TLS; use an https:// address, also in any proxy in front of it")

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

func isDialError(err error) bool {
	var failed *net.OpError
	return errors.As(err, &failed) && (failed.Op == "dial" || failed.Op == "proxyconnect")
}
