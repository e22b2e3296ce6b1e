package identity

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	jose "github.com/go-jose/go-jose/v4"

	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

const (
	// minFetchInterval separates two fetches of the provider's keys, however many JWTs with unknown keys arrive.
	minFetchInterval = 2 * time.Second
	// refreshKeysEvery bounds how long a key that the provider has withdrawn stays valid. retryKeysEvery applies after a failure.
	refreshKeysEvery = 5 * time.Minute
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
	errJWTClaims    = errors.New("the JWT is for another issuer or audience than --oidc-issuer and --oidc-audience, or is not valid yet")
	errJWTSubject   = fmt.Errorf("the JWT needs a sub claim of at most %d printable bytes", access.MaxSubjectBytes)
	errNoKeys       = fmt.Errorf("%w: the keys of the OIDC issuer are not available", access.ErrUnverifiable)
)

// Provider verifies the JWTs of one OpenID Connect provider. Only Run contacts the provider, so an outage affects only JWTs whose key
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
	// document and keys are those of the last successful fetch. verified holds the JWTs that they have verified.
	document []byte
	keys     []jose.JSONWebKey
	verified *jwtCache
	// started is when the fetch began, and failed reports whether it failed.
	started time.Time
	failed  bool
	// replaced is closed when the next fetch has finished.
	replaced chan struct{}
}

// NewProvider checks the settings and reads caFile, which may be empty. It makes no request.
func NewProvider(issuerURL, audience, caFile string, logger *slog.Logger) (*Provider, error) {
	if audience == "" {
		return nil, errors.New("oidc-audience: is required with --oidc-issuer")
	}
	issuer, err := newIssuer(issuerURL, caFile)
	if err != nil {
		return nil, err
	}
	p := &Provider{
		issuer: issuer, config: oidc.Config{ClientID: audience, SupportedSigningAlgs: signingAlgorithms}, logger: logger,
		wanted: loop.NewSignal(), waiters: make(chan struct{}, maxKeyWaiters),
	}
	p.keys.Store(&keySet{verified: &jwtCache{}, replaced: make(chan struct{})})
	return p, nil
}

// Run fetches the provider's keys at once, periodically, and when a JWT needs them, until ctx ends.
func (p *Provider) Run(ctx context.Context) error {
	defer p.issuer.client.CloseIdleConnections()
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
	document, keys, err := p.issuer.fetchKeys(ctx)
	next := *before
	next.started, next.failed, next.replaced = started, err != nil, make(chan struct{})
	switch {
	case err == nil && !bytes.Equal(document, before.document):
		next.document, next.keys, next.verified = document, keys, &jwtCache{}
		p.logger.Info("loaded the keys of the OIDC issuer", "issuer", p.issuer.url, "keys", len(keys))
	case err == nil && before.failed:
		p.logger.Info("the OIDC issuer responds again", "issuer", p.issuer.url)
	case err != nil && !before.failed && ctx.Err() == nil:
		p.logger.Warn("cannot fetch the keys of the OIDC issuer; retrying", "issuer", p.issuer.url, "error", fmt.Sprintf("%.500s", err))
	}
	p.keys.Store(&next)
	close(before.replaced)
	return err == nil
}

// verify checks a JWT whose hash is given. The result holds until the JWT expires or the provider's keys change.
func (p *Provider) verify(ctx context.Context, raw string, hash access.Hash) (*verifiedJWT, error) {
	if cached := p.keys.Load().verified.get(hash, time.Now()); cached != nil {
		return cached, nil
	}
	check := &signatureCheck{provider: p, err: errJWTMalformed}
	token, err := oidc.NewVerifier(p.issuer.url, check, &p.config).Verify(ctx, raw)
	var expired *oidc.TokenExpiredError
	switch {
	case check.err != nil:
		return nil, check.err
	case errors.As(err, &expired):
		return nil, errJWTExpired
	case err != nil:
		return nil, errJWTClaims
	case !isSubject(token.Subject):
		return nil, errJWTSubject
	}
	verified := &verifiedJWT{subject: token.Subject, expires: token.Expiry}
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
		if keys := c.provider.awaitKeys(ctx, decides); keys == nil || keys.failed && !decides(keys) {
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
