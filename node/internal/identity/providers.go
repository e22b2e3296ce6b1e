package identity

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

// Providers are the issuers that a node trusts. Their names and URLs are distinct.
type Providers []*Provider

// HasIssuer reports whether there is an issuer with the given name, which is empty for --oidc-issuer.
func (all Providers) HasIssuer(name string) bool {
	return slices.ContainsFunc(all, func(p *Provider) bool { return p.issuer.Name == name })
}

// verify checks a JWT, whose hash is given, against the issuer that it names. One issuer's outage does not delay the JWTs of another.
func (all Providers) verify(ctx context.Context, raw string, hash access.Hash) (*verifiedJWT, error) {
	for _, p := range all {
		if cached := p.keys.Load().verified.get(hash, time.Now()); cached != nil {
			return cached, nil
		}
	}
	_, rest, _ := strings.Cut(raw, ".")
	encoded, _, _ := strings.Cut(rest, ".")
	var unverified struct {
		Issuer string `json:"iss"`
	}
	if payload, err := base64.RawURLEncoding.DecodeString(encoded); err != nil || json.Unmarshal(payload, &unverified) != nil {
		return nil, errJWTMalformed
	}
	// Google omits the scheme in some tokens, which the verifier accepts from that issuer alone.
	for _, url := range []string{unverified.Issuer, "https://" + unverified.Issuer} {
		if i := slices.IndexFunc(all, func(p *Provider) bool { return p.issuer.URL == url }); i >= 0 {
			return all[i].verify(ctx, raw, hash)
		}
	}
	return nil, errJWTClaims
}
