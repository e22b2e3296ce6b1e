package identity

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	jose "github.com/go-jose/go-jose/v4"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

const (
	// minFetchInterval separates two fetches of the provider's keys, however many JWTs with unknown keys arrive.
	minFetchInterval = 2 * time.Second
	// refreshKeysEvery bounds how long a key that the provider has withdrawn stays valid. retryKeysEvery applies after a failure.
	refreshKeysEvery = time.Minute
	retryKeysEvery   = 15 * time.Second
	// A request waits at most keyWait for the next fetch, and at most maxKeyWaiters requests do.
	keyWait       = 5 * time.Second
	maxKeyWaiters = 256
)

// signingAlgorithms are the asymmetric ones. With a symmetric one, the provider's public key could be used to sign.
var signingAlgorithms = []string{
	oidc.RS256, oidc.RS384, oidc.RS512, oidc.ES256, oidc.ES384, oidc.ES512, oidc.PS256, oidc.PS384, oidc.PS512, oidc.EdDSA,
}

// The library's errors quote parts of the JWT, so callers receive these instead.
var (
	errJWTMalformed = errors.New("the JWT is malformed, or not signed with an RSA, ECDSA or EdDSA key")
	errJWTSignature = errors.New("the JWT is not signed with a key of this server's OIDC issuer")
	errJWTExpired   = errors.New("the JWT has expired or has no exp claim; obtain a new one")
	errJWTClaims    = errors.New("the JWT is not valid yet, or its issuer or audience is not in --oidc-issuer, --oidc-audience or --oidc-extra-issuer")
	errJWTSubject   = fmt.Errorf("the JWT needs a sub claim of at most %d printable bytes", access.MaxSubjectBytes)
	errNoKeys       = fmt.Errorf("%w: the keys of the OIDC issuer are not available", access.ErrUnverifiable)
)

// Provider verifies the JWTs of one OpenID Connect provider. Only Run fetches its keys, so an outage affects only JWTs whose key
// is not known yet.
type Provider struct {
	issuer *issuer
	config oidc.Config
	logger *slog.Logger

	keys atomic.Pointer[keySet]
	// wanted asks Run for a fetch, and waiters is a semaphore for the requests that wait for it.
	wanted  loop.Signal
	waiters chan struct{}
}

// keySet is the result of one fetch. It never changes.
type keySet struct {
	// published has the last version of each part that could be fetched. verified holds the JWTs that its keys have verified.
	published
	verified *jwtCache
	// started is when the fetch began, and err is why it failed.
	started time.Time
	err     error
	// replaced is closed when the next fetch has finished.
	replaced chan struct{}
}

// NewProvider checks the settings and reads their files. It makes no request.
func NewProvider(cfg IssuerConfig, logger *slog.Logger) (*Provider, error) {
	issuer, err := newIssuer(cfg)
	if err != nil {
		return nil, err
	}
	p := &Provider{
		issuer: issuer, config: oidc.Config{SkipClientIDCheck: true, SupportedSigningAlgs: signingAlgorithms}, logger: logger,
		wanted: loop.NewSignal(), waiters: make(chan struct{}, maxKeyWaiters),
	}
	p.keys.Store(&keySet{verified: &jwtCache{}, replaced: make(chan struct{})})
	return p, nil
}

// Run fetches the provider's keys at once, periodically, and when a JWT needs them, until ctx ends.
func (p *Provider) Run(ctx context.Context) error {
	for {
		pause := refreshKeysEvery
		if !p.fetch(ctx) {
			pause = retryKeysEvery
		}
		if loop.Sleep(ctx, minFetchInterval) != nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-p.wanted:
		case <-time.After(pause):
		}
	}
}

// fetch replaces the key set and reports whether the provider responded. After a failure the previous keys stay valid.
func (p *Provider) fetch(ctx context.Context) bool {
	before, started := p.keys.Load(), time.Now()
	got, err := p.issuer.fetch(ctx)
	next := *before
	next.started, next.err, next.replaced = started, err, make(chan struct{})
	next.discovered = cmp.Or(got.discovered, before.discovered)
	if got.document != nil && !bytes.Equal(got.document, before.document) {
		next.document, next.keys, next.verified = got.document, got.keys, &jwtCache{}
		p.logger.Info("loaded the keys of the OIDC issuer", "issuer", p.issuer.URL, "keys", len(got.keys))
	}
	switch {
	case err == nil && before.err != nil:
		p.logger.Info("the OIDC issuer responds again", "issuer", p.issuer.URL)
	case err != nil && before.err == nil && ctx.Err() == nil:
		p.logger.Warn("cannot fetch the keys of the OIDC issuer; retrying", "issuer", p.issuer.URL, "error", fmt.Sprintf("%.500s", err))
	}
	p.keys.Store(&next)
	close(before.replaced)
	return err == nil
}

// verify checks a JWT whose hash is given. The result is cached until the JWT expires or the provider's keys change.
func (p *Provider) verify(ctx context.Context, raw string, hash access.Hash) (*verifiedJWT, error) {
	check := &signatureCheck{provider: p, err: errJWTMalformed}
	token, err := oidc.NewVerifier(p.issuer.URL, check, &p.config).Verify(ctx, raw)
	var expired *oidc.TokenExpiredError
	switch {
	case check.err != nil:
		return nil, check.err
	case errors.As(err, &expired):
		return nil, errJWTExpired
	case err != nil || !slices.ContainsFunc(token.Audience, p.issuer.acceptsAudience):
		return nil, errJWTClaims
	case !isSubject(token.Subject):
		return nil, errJWTSubject
	}
	verified := &verifiedJWT{issuer: p.issuer.Name, subject: token.Subject, expires: token.Expiry}
	decoder := json.NewDecoder(bytes.NewReader(check.payload))
	decoder.UseNumber() // large ids must not be rounded
	if decoder.Decode(&verified.claims) != nil {
		return nil, errJWTMalformed
	}
	check.keys.verified.put(hash, verified)
	return verified, nil
}

// awaitKeys returns the first key set that accept approves or whose fetch starts after the call. It returns nil if there is none in
// time.
func (p *Provider) awaitKeys(ctx context.Context, accept func(*keySet) bool) *keySet {
	select {
	case p.waiters <- struct{}{}:
		defer func() { <-p.waiters }()
	default:
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, keyWait)
	defer cancel()
	for asked := time.Now(); ; {
		keys := p.keys.Load()
		if accept(keys) || !keys.started.Before(asked) {
			return keys
		}
		p.wanted.Notify()
		select {
		case <-keys.replaced:
		case <-ctx.Done():
			return nil
		}
	}
}

// signatureCheck is the oidc.KeySet for one JWT. It keeps its outcome, because the library passes errors on only as text.
type signatureCheck struct {
	provider *Provider
	// keys have verified payload, unless err is set.
	keys    *keySet
	payload []byte
	err     error
}

func (c *signatureCheck) VerifySignature(ctx context.Context, raw string) ([]byte, error) {
	algorithms := make([]jose.SignatureAlgorithm, len(signingAlgorithms))
	for i, name := range signingAlgorithms {
		algorithms[i] = jose.SignatureAlgorithm(name)
	}
	signed, err := jose.ParseSignedCompact(raw, algorithms)
	if err != nil {
		return nil, c.err
	}
	decides := func(keys *keySet) bool { return c.decide(keys, signed) }
	if !decides(c.provider.keys.Load()) {
		if keys := c.provider.awaitKeys(ctx, decides); keys == nil || keys.err != nil && !decides(keys) {
			c.err = errNoKeys
		}
	}
	return c.payload, c.err
}

// decide checks the signature, and reports whether the outcome is final: it is valid, or its key is known and does not match it.
func (c *signatureCheck) decide(keys *keySet, signed *jose.JSONWebSignature) (isFinal bool) {
	id := signed.Signatures[0].Header.KeyID
	for i := range keys.keys {
		if key := &keys.keys[i]; id == "" || key.KeyID == id {
			if payload, err := signed.Verify(key); err == nil {
				c.keys, c.payload, c.err = keys, payload, nil
				return true
			}
			isFinal = id != ""
		}
	}
	c.err = errJWTSignature
	return isFinal
}
