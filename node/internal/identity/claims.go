package identity

import (
	"encoding/json"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

// maxCachedJWTs limits the verified JWTs that a node remembers.
const maxCachedJWTs = 4096

// verifiedJWT is a JWT whose signature, issuer and audience have been checked.
type verifiedJWT struct {
	// issuer is IssuerConfig.Name.
	issuer  string
	subject string
	expires time.Time
	claims  map[string]any
	// bound caches the caller's grants at one revision of the bindings.
	bound atomic.Pointer[boundPrincipal]
}

type boundPrincipal struct {
	access.Principal
	revision int64
}

// principalIn returns the JWT's caller, with the grants of all bindings that match it.
func (j *verifiedJWT) principalIn(records *snapshot) *access.Principal {
	if bound := j.bound.Load(); bound != nil && bound.revision == records.records.Revision {
		return &bound.Principal
	}
	// A subject is unique only within its issuer. Names of issuers have no colon, so no subject can imitate another issuer's.
	source := "oidc:"
	if j.issuer != "" {
		source = "oidc/" + j.issuer + ":"
	}
	bound := &boundPrincipal{Principal: access.Principal{Name: source + j.subject}, revision: records.records.Revision}
	applyBindings(&bound.Principal, records.byIssuer[j.issuer], j.claims)
	j.bound.Store(bound)
	return &bound.Principal
}

// claimValues returns the distinct strings, numbers and booleans that the claim at path is or contains, as text.
func claimValues(claims map[string]any, path string) (texts []string) {
	claim, _ := findClaim(claims, path)
	list, ok := claim.([]any)
	if !ok {
		list = []any{claim}
	}
	for _, value := range list {
		switch value := value.(type) {
		case string:
			texts = append(texts, value)
		case json.Number:
			texts = append(texts, value.String())
		case bool:
			texts = append(texts, strconv.FormatBool(value))
		}
	}
	slices.Sort(texts)
	return slices.Compact(texts)
}

// findClaim returns the claim at path. A dot either separates nested objects or is part of a name, as in
// "kubernetes.io.namespace" and "https://example.com/roles". Longer names take precedence.
func findClaim(claims map[string]any, path string) (claim any, isPresent bool) {
	if claim, ok := claims[path]; ok {
		return claim, true
	}
	for dot := len(path) - 1; dot >= 0; dot-- {
		if path[dot] != '.' {
			continue
		}
		if nested, ok := claims[path[:dot]].(map[string]any); ok {
			if claim, ok := findClaim(nested, path[dot+1:]); ok {
				return claim, true
			}
		}
	}
	return nil, false
}

// jwtCache remembers verified JWTs by their hash. The zero value is empty.
type jwtCache struct {
	mu     sync.RWMutex
	byHash map[access.Hash]*verifiedJWT
}

// get returns nil if the JWT is unknown or has expired.
func (c *jwtCache) get(hash access.Hash, now time.Time) *verifiedJWT {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if j := c.byHash[hash]; j != nil && now.Before(j.expires) {
		return j
	}
	return nil
}

// put adds a JWT. A full cache starts again empty, which costs each active caller one signature check.
func (c *jwtCache) put(hash access.Hash, j *verifiedJWT) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byHash == nil || len(c.byHash) >= maxCachedJWTs {
		c.byHash = map[access.Hash]*verifiedJWT{}
	}
	c.byHash[hash] = j
}
