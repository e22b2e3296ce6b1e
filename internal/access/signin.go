package access

import (
	"context"
	"errors"
	"time"
)

// SignInAttempt holds the parameters of one run of the OpenID Connect authorization code flow.
type SignInAttempt struct {
	RedirectURL string
	// These random values tie the callback, the ID token and the code (through PKCE) to the browser that began the attempt.
	State, Nonce, Verifier string
}

// SignInProvider signs people in to the console. It keeps nothing between the two steps, so they may happen on different nodes. Its
// errors are shown to the visitor, and wrap ErrUnverifiable if the provider is unavailable.
type SignInProvider interface {
	// Enabled reports whether the console should offer the provider.
	Enabled() bool
	// AuthorizationURL returns the provider's page that the browser must visit.
	AuthorizationURL(ctx context.Context, attempt SignInAttempt) (string, error)
	// Redeem exchanges the code from the callback for a verified ID token, which the API accepts until it expires.
	Redeem(ctx context.Context, attempt SignInAttempt, code string) (token string, expires time.Time, err error)
}

// NoSignIn is the SignInProvider of a node without an OIDC client id.
type NoSignIn struct{}

// Enabled returns false.
func (NoSignIn) Enabled() bool { return false }

// AuthorizationURL always fails.
func (NoSignIn) AuthorizationURL(context.Context, SignInAttempt) (string, error) {
	return "", errors.ErrUnsupported
}

// Redeem always fails.
func (NoSignIn) Redeem(context.Context, SignInAttempt, string) (string, time.Time, error) {
	return "", time.Time{}, errors.ErrUnsupported
}
