package identity

import (
	"fmt"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

// applyBindings adds the grants of the bindings that match a JWT to its caller, and a hint for each kind of near miss.
func applyBindings(caller *access.Principal, bindings []access.Binding, claims map[string]any) {
	byClaim := map[string][]string{}
	for _, b := range bindings {
		values, isKnown := byClaim[b.Claim]
		if !isKnown {
			values = claimValues(claims, b.Claim)
			byClaim[b.Claim] = values
		}
		hint := ""
		switch matches := matchesAny(b.Match, b.Value, values); {
		case matches && isUnverified(claims, b.Claim):
			hint = fmt.Sprintf("the claim %q gives no grants, because the issuer has not verified it", b.Claim)
		case matches:
			caller.Grants = append(caller.Grants, b.Grants...)
		case len(values) == 0 && isOmitted(claims, b.Claim):
			hint = fmt.Sprintf("the issuer left the claim %q out of the token, as Microsoft Entra does for members of more than 200 groups "+
				"(group overage); an admin can bind app roles instead, or have it send only the groups assigned to the application", b.Claim)
		case b.Match == access.MatchExact:
			hint = nearMiss(b, values)
		}
		if hint != "" && !slices.Contains(caller.Hints, hint) {
			caller.Hints = append(caller.Hints, hint)
		}
	}
}

// isOmitted reports whether the issuer refers to another service for a claim, instead of including it. Nodes do not follow that reference.
func isOmitted(claims map[string]any, name string) bool {
	elsewhere, _ := claims["_claim_names"].(map[string]any)
	return elsewhere[name] != nil || name == "groups" && claims["hasgroups"] == true
}

func matchesAny(match access.Match, bound string, values []string) bool {
	return slices.ContainsFunc(values, func(value string) bool {
		switch match {
		case access.MatchExact:
			return value == bound
		case access.MatchWord:
			return strings.Contains(value, bound) && slices.Contains(strings.Split(value, " "), bound)
		case access.MatchPrefix:
			return strings.HasPrefix(value, bound)
		}
		return false // a comparison from a later version
	})
}

// nearMiss names the comparison under which an exact binding would match, if any. It does not reveal the binding's value.
func nearMiss(b access.Binding, values []string) string {
	const format = "a binding on the claim %q does not apply, because it compares the whole value; an admin can give it --match %s"
	if prefix, hasStar := strings.CutSuffix(b.Value, "*"); hasStar && matchesAny(access.MatchPrefix, prefix, values) {
		return fmt.Sprintf(format, b.Claim, access.MatchPrefix)
	}
	if len(values) == 1 && matchesAny(access.MatchWord, b.Value, values) {
		return fmt.Sprintf(format, b.Claim, access.MatchWord)
	}
	return ""
}

// isUnverified reports whether the issuer says that it has not verified a claim, as with email_verified and phone_number_verified.
// Many company directories say nothing, because their users cannot choose the values.
func isUnverified(claims map[string]any, path string) bool {
	flags := []string{path + "_verified"}
	if name := strings.ToLower(path); strings.HasSuffix(name, "email") || strings.HasSuffix(name, "emails") {
		flags = append(flags, "email_verified", "xms_edov") // the latter is Microsoft Entra's
	}
	for _, flag := range flags {
		if value, isPresent := findClaim(claims, flag); isPresent {
			return value != true && value != "true"
		}
	}
	return false
}
