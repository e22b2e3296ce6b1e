package identity

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

// maxBearerBytes limits a bearer token. It leaves room for a JWT with a few hundred groups.
const maxBearerBytes = 16 << 10

// These errors are sent to callers and logged, so none of them quotes the credential.
var (
	errNotBearer      = errors.New(`the Authorization header must have the form "Bearer TOKEN"`)
	errSeveralHeaders = errors.New("the request has several Authorization headers; send one")
	errLongBearer     = fmt.Errorf("the bearer token is longer than %d bytes", maxBearerBytes)
	errUnknownToken   = errors.New("the bearer token is not valid; it may be mistyped, revoked or for another cluster")
	errNoProvider     = errors.New("the bearer token looks like a JWT, but this node was started without --oidc-issuer")
)

// ownerPrincipal is also a producer, so that its routine changes to jobs and reads of their output do not fill the audit log.
var ownerPrincipal = &access.Principal{Name: access.Owner, Grants: []access.Grant{
	access.Unrestricted(), {Role: access.Producer, Tenants: []string{access.All}, Queues: []string{access.All}, ReadPayloads: true},
}}

// Authenticator implements access.Authenticator.
type Authenticator struct {
	*Store
	Admin *AdminToken
	Providers
}

var _ access.Authenticator = (*Authenticator)(nil)

// Authenticate returns the caller of r. A bearer token takes precedence over a client certificate, even if it is not valid.
func (a *Authenticator) Authenticate(r *http.Request) (*access.Principal, error) {
	records := a.current.Load().snapshot
	token, err := bearerToken(r.Header["Authorization"])
	if err == nil {
		return a.bearer(r.Context(), records, token)
	}
	hasNoToken := errors.Is(err, access.ErrNoCredentials) || errors.Is(err, errNotBearer)
	if hasNoToken && r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		principal, err := certificatePrincipal(records, r.TLS.VerifiedChains, time.Now())
		return a.markIfStale(principal), err
	}
	return nil, err
}

// bearerToken returns the token in the values of an Authorization header.
func bearerToken(headers []string) (string, error) {
	switch {
	case len(headers) > 1:
		return "", errSeveralHeaders
	case len(headers) == 0 || headers[0] == "":
		return "", access.ErrNoCredentials
	}
	scheme, token, _ := strings.Cut(headers[0], " ")
	switch token = strings.Trim(token, " \t"); {
	case !strings.EqualFold(scheme, "Bearer"):
		return "", errNotBearer
	case token == "":
		return "", errUnknownToken
	case len(token) > maxBearerBytes:
		return "", errLongBearer
	}
	return token, nil
}

func (a *Authenticator) bearer(ctx context.Context, records *snapshot, token string) (*access.Principal, error) {
	hash := access.HashOf(token)
	if a.Admin.matches(&hash) {
		return adminPrincipal, nil
	}
	if subtle.ConstantTimeCompare([]byte(token), []byte(a.cfg.OwnerToken)) == 1 { // a bearer token is never empty
		return ownerPrincipal, nil
	}
	// The time that the lookup takes depends only on the hash, which reveals nothing about a secret.
	if known := records.byHash[hash]; known != nil {
		if now := time.Now(); known.ExpiredAt(now) {
			a.expiredUses.note(known.Name, now)
			return nil, fmt.Errorf("token %q expired at %s; ask an admin for a new one", known.Name, known.Expires.UTC().Format(time.RFC3339))
		}
		return a.markIfStale(&known.principal), nil
	}
	switch {
	case strings.Count(token, ".") != 2:
		return nil, errUnknownToken
	case len(a.Providers) == 0:
		return nil, errNoProvider
	}
	verified, err := a.verify(ctx, token, hash)
	if err != nil {
		return nil, err
	}
	return a.markIfStale(verified.principalIn(records)), nil
}
