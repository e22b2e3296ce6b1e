package credentials

import (
	"cmp"
	"strings"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

var claimMatches = map[carillonv1.ClaimMatch]access.Match{
	carillonv1.ClaimMatch_CLAIM_MATCH_EXACT:  access.MatchExact,
	carillonv1.ClaimMatch_CLAIM_MATCH_WORD:   access.MatchWord,
	carillonv1.ClaimMatch_CLAIM_MATCH_PREFIX: access.MatchPrefix,
}

const usePrefix = "to match the start of a claim, omit the * and use --match prefix (jwt.match in the API)"

// issuerSet is implemented by an AccessStore that knows which issuers its node trusts.
type issuerSet interface{ HasIssuer(name string) bool }

// parseBinding validates and translates the binding with the given name.
func parseBinding(v *validate.Violations, name string, m *carillonv1.Binding) access.Binding {
	if m == nil {
		v.Add("binding", "is required")
		return access.Binding{}
	}
	if m.Name != "" && m.Name != name {
		v.Add("binding.name", "differs from the name in the request; omit it")
	}
	b := access.Binding{Certificate: m.Certificate, Claim: m.Claim, Value: m.Value}
	switch {
	case m.Jwt != nil && m.Certificate+m.Claim+m.Value != "":
		v.Add("binding.jwt", "cannot be combined with certificate, claim or value")
	case m.Jwt != nil:
		b = parseJWTCondition(v, m.Jwt)
	case (m.Certificate == "") == (m.Claim == ""):
		v.Add("binding", "needs either a certificate name, or a claim and its value")
	case (m.Claim == "") != (m.Value == ""):
		v.Add("binding.value", "is required with a claim, and not allowed with a certificate name")
	}
	checkSubject(v, "binding.certificate", m.Certificate)
	checkSubject(v, "binding.claim", m.Claim)
	checkSubject(v, "binding.value", m.Value)
	checkLiteral(v, "binding.certificate", m.Certificate, "create a binding for each name")
	checkLiteral(v, "binding.value", m.Value, usePrefix)
	b.Name, b.Grants = name, parseGrants(v, "binding.grants", m.Grants)
	return b
}

func parseJWTCondition(v *validate.Violations, m *carillonv1.JwtCondition) access.Binding {
	match, isKnown := claimMatches[cmp.Or(m.Match, carillonv1.ClaimMatch_CLAIM_MATCH_EXACT)]
	switch {
	case m.Claim == "" || m.Value == "":
		v.Add("binding.jwt", "needs a claim and a value")
	case !isKnown:
		v.Add("binding.jwt.match", "must be exact, word or prefix")
	case match == access.MatchWord && strings.Contains(m.Value, " "):
		v.Add("binding.jwt.value", "must be a single word; create a binding for each")
	case match == access.MatchPrefix && !endsInSeparator(m.Value):
		v.Add("binding.jwt.value", "is a prefix that would also match %.200q; end it with a separator such as / or :", m.Value+"-other")
	}
	if m.Issuer != "" && !access.IsIssuerName(m.Issuer) {
		v.Add("binding.jwt.issuer", "must be the name in an --oidc-extra-issuer, which has %s; omit it for --oidc-issuer", access.IssuerNameRule)
	}
	checkSubject(v, "binding.jwt.claim", m.Claim)
	checkSubject(v, "binding.jwt.value", m.Value)
	checkLiteral(v, "binding.jwt.value", m.Value, usePrefix)
	return access.Binding{Issuer: m.Issuer, Claim: m.Claim, Value: m.Value, Match: match}
}

// checkLiteral refuses what looks like a pattern, because names and values are compared as they are.
func checkLiteral(v *validate.Violations, field, value, remedy string) {
	if strings.Contains(value, "*") {
		v.Add(field, "has a *, which is not a wildcard; %s", remedy)
	}
}

// endsInSeparator reports whether a prefix ends where a name does. Otherwise acme would also match acme-other.
func endsInSeparator(prefix string) bool {
	last, _ := utf8.DecodeLastRuneInString(prefix)
	return !unicode.In(last, unicode.Letter, unicode.Number, unicode.Mark)
}

// warnOfMatch warns if b probably matches fewer callers than its author expects.
func warnOfMatch(v *validate.Violations, b access.Binding) {
	if b.Match == access.MatchExact && (b.Claim == "scope" || b.Claim == "scp") {
		v.Warn("binding_literal", "the claim %s usually has several words, and this binding compares all of them at once; "+
			"to match one, use --match word (jwt.match in the API)", b.Claim)
	}
}

func bindingMessage(b access.Binding) *carillonv1.Binding {
	m := &carillonv1.Binding{Name: b.Name, Grants: convert.GrantMessages(b.Grants), UpdateTime: timestamppb.New(b.Updated), UpdatedBy: b.UpdatedBy}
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
