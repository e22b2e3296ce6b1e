package access

import (
	"context"
	"crypto/tls"
)

// Origin is the connection of the user on whose behalf an in-process call is made.
type Origin struct {
	// Address and TLS are as RemoteAddr and TLS of an http.Request.
	Address string
	TLS     *tls.ConnectionState
}

type originKey struct{}

// WithOrigin returns a context whose in-process calls are authenticated, limited and audited as if they came from origin.
func WithOrigin(ctx context.Context, origin Origin) context.Context {
	return context.WithValue(ctx, originKey{}, origin)
}

// OriginOf returns the origin in ctx. Without one, the address is "in-process".
func OriginOf(ctx context.Context) Origin {
	if origin, ok := ctx.Value(originKey{}).(Origin); ok {
		return origin
	}
	return Origin{Address: "in-process"}
}
