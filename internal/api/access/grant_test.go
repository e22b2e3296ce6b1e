package access

import (
	"slices"
	"strings"
	"testing"
)

func TestAPermissionNeedsOneGrantForBothTenantAndQueue(t *testing.T) {
	p := &Principal{Grants: []Grant{
		{Role: Producer, Tenants: []string{"acme"}, Queues: []string{"mail.*"}},
		{Role: Viewer, Tenants: []string{"beta*"}, Queues: []string{All}, ReadPayloads: true},
	}}
	for _, c := range []struct {
		permission    Permission
		tenant, queue string
		want          bool
	}{
		{Write, "acme", "mail.out", true}, {Write, "acme", "mail", false}, {Write, "acme2", "mail.out", false},
		{Write, "beta", "mail.out", false}, {Read, "acme", "other", false}, {Read, "beta2", All, true}, {Read, All, Any, false},
		{Read, "acme", All, false}, {Read, "acme", Any, true}, {ReadPayloads, "acme", Any, false}, {ReadPayloads, "beta", "q", true},
		{Work, Any, Any, false}, {Operate, Any, Any, false}, {Administer, Any, Any, false},
	} {
		if got := p.Allows(c.permission, c.tenant, c.queue); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}

func TestGrantsAreValidated(t *testing.T) {
	all, one := []string{All}, []string{"a"}
	for want, g := range map[string]Grant{
		"":                     {Role: Viewer, Tenants: slices.Repeat(one, MaxPatterns), Queues: []string{strings.Repeat("q", MaxPatternBytes-1) + All}},
		"role must be":         {Tenants: all, Queues: all},
		"cannot name tenants":  {Role: Worker, Tenants: one, Queues: all},
		"already receives":     {Role: Worker, Tenants: all, Queues: all, ReadPayloads: true},
		"cannot be limited":    {Role: Admin, Tenants: all, Queues: one},
		"queues must have 1":   {Role: Producer, Tenants: one},
		"has 65":               {Role: Viewer, Tenants: slices.Repeat(one, MaxPatterns+1), Queues: all},
		`"a*b", which is not`:  {Role: Viewer, Tenants: all, Queues: []string{"a*b"}},
		`tenants has "?"`:      {Role: Viewer, Tenants: []string{Any}, Queues: all},
		`q*", which is not a `: {Role: Viewer, Tenants: all, Queues: []string{strings.Repeat("q", MaxPatternBytes) + All}},
	} {
		if err := g.Validate(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", g, err, want)
		}
	}
}
