package access

import (
	"errors"
	"net/http"
)

// Mode says what happens to a call that fails authentication or authorization. Its values are those of carillon.v1.AuthMode.
type Mode int32

const (
	// Off serves every call. Valid credentials still name the caller.
	Off Mode = iota + 1
	// Report serves every call, and reports those that Enforce would deny.
	Report
	// Enforce denies them.
	Enforce
)

func (m Mode) String() string { return [...]string{"unknown", "off", "report", "enforce"}[m] }

// Anonymous is the name of a caller without valid credentials.
const Anonymous = "anonymous"

var (
	// ErrNoCredentials means that a request has neither a bearer token nor a client certificate.
	ErrNoCredentials = errors.New("this server requires a bearer token or a client certificate")
	// ErrUnverifiable wraps an error that says nothing about the credentials, such as an unreachable identity provider. The call
	// can be retried.
	ErrUnverifiable = errors.New("the credentials cannot be verified now")
)

// Authenticator identifies callers. It is safe for concurrent use. Its methods are called for every request, and decide from memory.
type Authenticator interface {
	// Mode returns the mode that applies on this node.
	Mode() Mode
	// Authenticate returns the caller of r. An error is sent to the caller and logged, so it never contains the credential.
	Authenticate(r *http.Request) (*Principal, error)
	// SigningKey returns the cluster's 32-byte key for lease tokens and page tokens. It returns nil until the node has read the
	// current access records. The caller must not change the key.
	SigningKey() []byte
}
