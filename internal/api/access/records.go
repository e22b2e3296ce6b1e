package access

import (
	"crypto/sha256"
	"encoding/base64"
	"strings"
	"time"
)

// Limits of the access records.
const (
	// MaxTokens limits the API tokens of a cluster, including expired ones. MaxBindings limits its bindings.
	MaxTokens   = 10_000
	MaxBindings = 1_000
	// MaxGrants limits the grants of one token or binding, and MaxGrantBytes the total length of their patterns.
	MaxGrants     = 16
	MaxGrantBytes = 8 << 10
	// MaxSubjectBytes limits the name in a certificate, a JWT's subject, and the name and the value of a bound claim.
	MaxSubjectBytes = 512
)

// SecretPrefix starts the secret of every API token, so that secret scanners can recognize it.
const SecretPrefix = "crl_"

// secretBytes is the number of random bytes in a secret. They make a fast, unsalted hash sufficient.
const secretBytes = 32

// Hash is the SHA-256 hash of a bearer token.
type Hash [sha256.Size]byte

// HashOf returns the hash of a bearer token.
func HashOf(secret string) Hash { return sha256.Sum256([]byte(secret)) }

// FormatSecret returns the secret of an API token with the given random bytes.
func FormatSecret(random [secretBytes]byte) string {
	return SecretPrefix + base64.RawURLEncoding.EncodeToString(random[:])
}

// IsSecret reports whether s is a possible result of FormatSecret.
func IsSecret(s string) bool {
	random, err := base64.RawURLEncoding.DecodeString(strings.TrimPrefix(s, SecretPrefix))
	return err == nil && len(random) == secretBytes && FormatSecret([secretBytes]byte(random)) == s
}

// Token is an API token. Its times are those of the real clock, even on a server with a virtual clock.
type Token struct {
	Name    string
	Hash    Hash
	Grants  []Grant
	Created time.Time
	// Expires is zero if the token never expires.
	Expires   time.Time
	CreatedBy string
}

// ExpiredAt reports whether the token has expired at now.
func (t *Token) ExpiredAt(now time.Time) bool { return !t.Expires.IsZero() && !now.Before(t.Expires) }

// Binding gives grants to the callers whose certificate has the name Certificate, or whose JWT has Value in Claim.
type Binding struct {
	Name         string
	Certificate  string
	Claim, Value string
	Grants       []Grant
	Updated      time.Time
	UpdatedBy    string
	// Issuer names the only issuer whose JWTs match. It is empty for --oidc-issuer.
	Issuer string
	Match  Match
}

// IsExtended reports whether b needs more than a claim and a value: an issuer, or another kind of match.
func (b *Binding) IsExtended() bool { return b.Issuer != "" || b.Match != MatchExact }

// Match says how a claim is compared with a binding's value; see carillon.v1.ClaimMatch. Its values are stored.
type Match string

// The comparisons.
const (
	MatchExact  Match = ""
	MatchWord   Match = "word"
	MatchPrefix Match = "prefix"
)

// IssuerNameRule describes the names that IsIssuerName accepts.
const IssuerNameRule = "1 to 32 lower-case letters, digits and hyphens"

// IsIssuerName reports whether name can be that of an extra issuer.
func IsIssuerName(name string) bool {
	return name != "" && len(name) <= 32 && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
}
