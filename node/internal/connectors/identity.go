package connectors

import (
	"context"
	"net/http"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

// principalKey is the context key of a connector's identity. No request from the network can have it.
type principalKey struct{}

// Authenticator identifies the calls of connectors, and passes all others on.
type Authenticator struct{ access.Authenticator }

// Authenticate implements access.Authenticator.
func (a Authenticator) Authenticate(r *http.Request) (*access.Principal, error) {
	if principal, ok := r.Context().Value(principalKey{}).(*access.Principal); ok {
		return principal, nil
	}
	return a.Authenticator.Authenticate(r)
}

// identified is a transport whose calls are all those of one connector. There is no credential that could leak.
type identified struct {
	api       connect.Transport
	principal *access.Principal
}

func (t identified) NewClientStream(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
	return t.api.NewClientStream(context.WithValue(ctx, principalKey{}, t.principal), spec)
}
