package access

import (
	"context"
	"time"
)

// SignInAttempt holds the parameters of one run of the OpenID Connect authorization code flow.
type SignInAttempt struct {
	RedirectURL string
	// These random values tie the callback, the ID token and the code (through PKCE) to the browser that began the attempt.
	State, Nonce, Verifier string
}

// SignInProvider signs people in to the console. It keeps nothing between the two calls, so they may happen on different nodes. Its
// errors are shown to the visitor, and wrap ErrUnverifiable if the provider is unavailable.
type SignInProvider interface {
	// AuthorizationURL returns the provider's page that the browser must visit.
	AuthorizationURL(ctx context.Context, attempt SignInAttempt) (string, error)
	// Redeem exchanges the code from the callback for a verified ID token, which the API accepts until it expires.
	Redeem(ctx context.Context, attempt SignInAttempt, code string) (token string, expires time.Time, err error)
}
