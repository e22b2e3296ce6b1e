package identity

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

func TestANarrowedRecordAllowsOnlyWhatBothVersionsAllow(t *testing.T) {
	grant := func(role access.Role, queues string, readsPayloads bool) grantRecord {
		return grantRecord{Role: role, Tenants: []string{access.All}, Queues: strings.Fields(queues), ReadPayloads: readsPayloads}
	}
	binding := func(value string, grants ...grantRecord) []byte {
		return encode(bindingRecord{Claim: "group", Value: value, Grants: grants})
	}
	token := func(secret string, expires time.Time, grants ...grantRecord) []byte {
		return encode(tokenRecord{SHA256: []byte(secret), Expires: expires, Grants: grants})
	}
	admin, viewer, worker := grant(access.Admin, "*", true), grant(access.Viewer, "*", false), grant(access.Worker, "mail", false)
	never, soon := time.Time{}, time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		key                  string
		earlier, later, want []byte
	}{
		"revoked":             {"token/t", token("a", never, admin), nil, nil},
		"another secret":      {"token/t", token("a", never, admin), token("b", never, admin), nil},
		"expires sooner":      {"token/t", token("a", never, admin), token("a", soon, viewer), token("a", soon, viewer)},
		"expires later":       {"token/t", token("a", soon, viewer), token("a", never, admin), token("a", soon, viewer)},
		"deleted":             {"binding/b", binding("ops", admin), nil, nil},
		"another condition":   {"binding/b", binding("ops", admin), binding("sre", admin), nil},
		"admin to worker":     {"binding/b", binding("ops", admin), binding("ops", worker), binding("ops", worker)},
		"viewer to worker":    {"binding/b", binding("ops", viewer), binding("ops", worker), nil},
		"a grant is added":    {"binding/b", binding("ops", viewer, worker), binding("ops", viewer, worker, admin), binding("ops", viewer, worker)},
		"other queues":        {"binding/b", binding("ops", worker), binding("ops", grant(access.Worker, "sms", false)), nil},
		"the mode is not one": {"mode", []byte("1"), []byte("2"), []byte("1")},
		"overlapping queues": {
			"binding/b", binding("ops", grant(access.Operator, "a* bc d", true)), binding("ops", grant(access.Producer, "ab* b* e", false)),
			binding("ops", grant(access.Producer, "ab* bc", false)),
		},
	} {
		if got, isKept := Narrow(c.key, c.earlier, c.later); !bytes.Equal(got, c.want) || isKept != (c.want != nil) {
			t.Errorf("%s: got %s, %t; want %s", name, got, isKept, c.want)
		}
	}
}

func TestNarrowingKeepsABindingThatWasWrittenAgainAfterAnUpgrade(t *testing.T) {
	grants := []access.Grant{{Role: access.Viewer, Tenants: []string{access.All}, Queues: []string{access.All}}}
	for issuer, earlier := range map[string]bindingRecord{ // as version 0.5.0 wrote them
		"": {Claim: "group", Value: "ops"},
		"ci": {
			Claim: "iss", Value: "(this binding needs a newer version of Carillon)", JWT: &jwtRecord{Issuer: "ci", Claim: "group", Value: "ops"},
		},
	} {
		earlier.Grants = grantRecords(grants)
		for _, value := range []string{"ops", "sre"} {
			later := bindingRecordOf(access.Binding{Issuer: issuer, Claim: "group", Value: value, Grants: grants})
			if _, isKept := Narrow("binding/b", encode(earlier), encode(later)); isKept != (value == "ops") {
				t.Errorf("issuer %q, later value %q: kept is %t", issuer, value, isKept)
			}
		}
	}
}
