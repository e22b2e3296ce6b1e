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

// MaxRenewalBytes limits Session.Renewal, so that it fits in a request's headers beside the largest token.
const MaxRenewalBytes = 5 << 10

// Session is the result of a sign-in or of its renewal.
type Session struct {
	// Token is a bearer token that the API accepts until Expires.
	Token   string
	Expires time.Time
	// Renewal is the secret with which any node can obtain the next token. It is empty if that is not possible.
	Renewal string
}

// SignInProvider signs people in to the console. It keeps nothing between calls, so they may happen on different nodes. Its
// errors are shown to the visitor, and wrap ErrUnverifiable if the provider is unavailable.
type SignInProvider interface {
	// Enabled reports whether the console should offer the provider.
	Enabled() bool
	// AuthorizationURL returns the provider's page that the browser must visit.
	AuthorizationURL(ctx context.Context, attempt SignInAttempt) (string, error)
	// Redeem exchanges the code from the callback for a verified ID token.
	Redeem(ctx context.Context, attempt SignInAttempt, code string) (Session, error)
	// Renew exchanges Session.Renewal for a new ID token of the same person. A provider may accept each value only once.
	Renew(ctx context.Context, renewal string) (Session, error)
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
func (NoSignIn) Redeem(context.Context, SignInAttempt, string) (Session, error) {
	return Session{}, errors.ErrUnsupported
}

// Renew always fails.
func (NoSignIn) Renew(context.Context, string) (Session, error) {
	return Session{}, errors.ErrUnsupported
}
