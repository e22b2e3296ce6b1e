package transport

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"strings"

	"connectrpc.com/connect/v2"
)

var errServerUsesTLS = errors.New("the server uses TLS; use an https:// address, also in any proxy in front of it")

// ExplainTLS describes err if it is a failure that client.ErrTLS stands for, and returns ""
// otherwise.
func ExplainTLS(err error) string {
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

// IsDialError reports whether no connection was made, so that nothing was sent.
func IsDialError(err error) bool {
	var failed *net.OpError
	return errors.As(err, &failed) && (failed.Op == "dial" || failed.Op == "proxyconnect")
}
