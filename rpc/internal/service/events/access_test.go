package events

import (
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
)

func TestOnlyTheOwnerAdoptsAConsumerWithoutStoredGrants(t *testing.T) {
	caller := func(name string, role access.Role, tenant string) *access.Principal {
		return &access.Principal{Name: name, Grants: []access.Grant{grant(role, tenant, "*")}}
	}
	owner, rotated := caller("cert:etl", access.Viewer, "acme"), caller("cert:etl-2", access.Viewer, "acme")
	operator := caller("token:ops", access.Operator, "acme")
	others := []*access.Principal{
		guard.Unrestricted, rotated, operator, caller("oidc:intern", access.Viewer, "*"), caller("token:app", access.Producer, "acme"),
	}
	for tenant, allowed := range map[string][]*access.Principal{"": {owner, guard.Unrestricted}, "acme": {owner, guard.Unrestricted, operator}} {
		c := &carillonv1.EventConsumer{Owner: owner.Name, Filter: &carillonv1.EventFilter{Tenant: tenant}}
		expect := func(want ...*access.Principal) {
			t.Helper()
			for _, p := range append(others, owner) {
				if got := mayChangeConsumer(p, c); got != slices.Contains(want, p) {
					t.Errorf("%s may change %v: %t", p.Name, c, got)
				}
			}
		}
		expect(allowed...)
		for _, p := range append(others, nil) {
			adoptConsumer(p, c)
		}
		expect(allowed...)
		adoptConsumer(owner, c)
		expect(owner, guard.Unrestricted, operator, rotated)
		if maySeeConsumer(caller(owner.Name, access.Operator, "other"), c) || !mayChangeConsumer(caller(owner.Name, access.Viewer, "*"), c) {
			t.Errorf("the owner must keep %v with more grants, and lose it with unrelated ones", c)
		}
	}
}

func TestATokenNameReusedWithWiderGrantsCannotChangeAConsumer(t *testing.T) {
	c := &carillonv1.EventConsumer{Owner: "token:etl", RequiredGrants: convert.GrantMessages([]access.Grant{grant(access.Viewer, "acme", "*")})}
	if mayChangeConsumer(&access.Principal{Name: c.Owner, Grants: []access.Grant{grant(access.Viewer, "*", "*")}}, c) {
		t.Error("the name gives access")
	}
}

func grant(role access.Role, tenant, queue string) access.Grant {
	return access.Grant{Role: role, Tenants: []string{tenant}, Queues: []string{queue}}
}
