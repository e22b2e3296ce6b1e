package rpc

import (
	"cmp"
	"strings"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var claimMatches = map[carillonv1.ClaimMatch]access.Match{
	carillonv1.ClaimMatch_CLAIM_MATCH_EXACT:  access.MatchExact,
	carillonv1.ClaimMatch_CLAIM_MATCH_WORD:   access.MatchWord,
	carillonv1.ClaimMatch_CLAIM_MATCH_PREFIX: access.MatchPrefix,
}

// issuerSet is implemented by an AccessStore that knows which issuers its node trusts.
type issuerSet interface{ HasIssuer(name string) bool }

// binding validates and translates the binding with the given name.
func (v *violations) binding(name string, m *carillonv1.Binding) access.Binding {
	if m == nil {
		v.add("binding", "is required")
		return access.Binding{}
	}
	if m.Name != "" && m.Name != name {
		v.add("binding.name", "differs from the name in the request; omit it")
	}
	b := access.Binding{Certificate: m.Certificate, Claim: m.Claim, Value: m.Value}
	switch {
	case m.Jwt != nil && m.Certificate+m.Claim+m.Value != "":
		v.add("binding.jwt", "cannot be combined with certificate, claim or value")
	case m.Jwt != nil:
		b = v.jwtCondition(m.Jwt)
	case (m.Certificate == "") == (m.Claim == ""):
		v.add("binding", "needs either a certificate name, or a claim and its value")
	case (m.Claim == "") != (m.Value == ""):
		v.add("binding.value", "is required with a claim, and not allowed with a certificate name")
	}
	v.subject("binding.certificate", m.Certificate)
	v.subject("binding.claim", m.Claim)
	v.subject("binding.value", m.Value)
	b.Name, b.Grants = name, v.grants("binding.grants", m.Grants)
	return b
}

func (v *violations) jwtCondition(m *carillonv1.JwtCondition) access.Binding {
	match, isKnown := claimMatches[cmp.Or(m.Match, carillonv1.ClaimMatch_CLAIM_MATCH_EXACT)]
	switch {
	case m.Claim == "" || m.Value == "":
		v.add("binding.jwt", "needs a claim and a value")
	case !isKnown:
		v.add("binding.jwt.match", "must be exact, word or prefix")
	case match == access.MatchWord && strings.Contains(m.Value, " "):
		v.add("binding.jwt.value", "must be a single word; create a binding for each")
	case match == access.MatchPrefix && strings.HasSuffix(m.Value, "*"):
		v.add("binding.jwt.value", "is a prefix, not a pattern; omit the *")
	}
	if m.Issuer != "" && !access.IsIssuerName(m.Issuer) {
		v.add("binding.jwt.issuer", "must be the name in an --oidc-extra-issuer, which has %s; omit it for --oidc-issuer", access.IssuerNameRule)
	}
	v.subject("binding.jwt.claim", m.Claim)
	v.subject("binding.jwt.value", m.Value)
	return access.Binding{Issuer: m.Issuer, Claim: m.Claim, Value: m.Value, Match: match}
}

// warnOfMatch warns if b probably matches fewer or more callers than its author expects.
func warnOfMatch(v *violations, b access.Binding) {
	switch last, _ := utf8.DecodeLastRuneInString(b.Value); {
	case strings.Contains(b.Certificate, "*"):
		v.warn("binding_literal", "* is not a wildcard: only a certificate with exactly this name matches")
	case strings.Contains(b.Value, "*"):
		v.warn("binding_literal", "* is not a wildcard; to match the start of a claim, omit it and use --match prefix (jwt.match in the API)")
	case b.Match == access.MatchExact && (b.Claim == "scope" || b.Claim == "scp"):
		v.warn("binding_literal", "the claim %s usually has several words, and this binding compares all of them at once; "+
			"to match one, use --match word (jwt.match in the API)", b.Claim)
	case b.Match == access.MatchPrefix && (unicode.IsLetter(last) || unicode.IsDigit(last)):
		v.warn("binding_open_prefix", "the prefix also matches %.200q; end it with a separator such as / or :", b.Value+"-other")
	}
}

func bindingMessage(b access.Binding) *carillonv1.Binding {
	m := &carillonv1.Binding{Name: b.Name, Grants: grantMessages(b.Grants), UpdateTime: timestamppb.New(b.Updated), UpdatedBy: b.UpdatedBy}
	if !b.IsExtended() {
		m.Certificate, m.Claim, m.Value = b.Certificate, b.Claim, b.Value
		return m
	}
	m.Jwt = &carillonv1.JwtCondition{Issuer: b.Issuer, Claim: b.Claim, Value: b.Value}
	for number, match := range claimMatches {
		if match == b.Match {
			m.Jwt.Match = number
		}
	}
	return m
}
