package rpc

import (
	"context"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/backend"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestOnlyTheOwnerAdoptsAConsumerWithoutStoredGrants(t *testing.T) {
	caller := func(name string, role access.Role, tenant string) *access.Principal {
		return &access.Principal{Name: name, Grants: []access.Grant{grant(role, tenant, "*")}}
	}
	owner, rotated := caller("cert:etl", access.Viewer, "acme"), caller("cert:etl-2", access.Viewer, "acme")
	operator := caller("token:ops", access.Operator, "acme")
	others := []*access.Principal{
		unrestricted, rotated, operator, caller("oidc:intern", access.Viewer, "*"), caller("token:app", access.Producer, "acme"),
	}
	for tenant, allowed := range map[string][]*access.Principal{"": {owner, unrestricted}, "acme": {owner, unrestricted, operator}} {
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
		expect(owner, unrestricted, operator, rotated)
		if maySeeConsumer(caller(owner.Name, access.Operator, "other"), c) || !mayChangeConsumer(caller(owner.Name, access.Viewer, "*"), c) {
			t.Errorf("the owner must keep %v with more grants, and lose it with unrelated ones", c)
		}
	}
}

// fixedRecords has one consumer and one token, and ignores deletions.
type fixedRecords struct {
	backend.ConsumerStore
	backend.AccessStore
	consumer *carillonv1.EventConsumer
	token    access.Token
}

func (r fixedRecords) Consumer(context.Context, string) (*carillonv1.EventConsumer, error) {
	return proto.CloneOf(r.consumer), nil
}

func (fixedRecords) DeleteConsumer(context.Context, string, uint64) error { return nil }

func (r fixedRecords) Tokens(context.Context) ([]access.Token, error) {
	return []access.Token{r.token}, nil
}

func TestAConsumerWithoutStoredGrantsTakesThoseOfItsOwnersToken(t *testing.T) {
	for name, c := range map[string]struct {
		filter        string
		grant         access.Grant
		issuedMS      int64
		owner, viewer int
	}{
		"the creator's token":          {"", grant(access.Viewer, "acme", "*"), 1000, 200, 200},
		"an operator's token":          {"acme", grant(access.Operator, "acme", "*"), 1000, 200, 403},
		"reissued before a commit":     {"", grant(access.Viewer, "acme", "*"), 3000, 200, 200},
		"reissued for the same tenant": {"acme", grant(access.Viewer, "acme", "*"), 5000, 200, 200},
		"reused for another tenant":    {"", grant(access.Viewer, "other", "*"), 5000, 403, 403},
		"reused for all tenants":       {"acme", grant(access.Viewer, "*", "*"), 5000, 403, 403},
	} {
		t.Run(name, func(t *testing.T) {
			g, records := newGuardedScene(t), fixedRecords{
				consumer: &carillonv1.EventConsumer{
					Name: "c", Owner: "token:etl", Filter: &carillonv1.EventFilter{Tenant: c.filter}, CreateTime: timeOf(2000), CommitTime: timeOf(4000),
				},
				token: access.Token{Name: "etl", Grants: []access.Grant{c.grant}, Created: time.UnixMilli(c.issuedMS)},
			}
			g.handler = withHandlers(must(assemble(g.b, Options{Logger: testLogger(t), Authenticator: g, Consumers: records, Access: records})))
			g.callers["token:etl"], g.callers["wider"] = records.token.Grants, []access.Grant{grant(access.Viewer, "*", "*")}
			for caller, status := range map[string]int{"token:etl": c.owner, "viewer": c.viewer, "wider": 403, "admin": 200} {
				g.as(caller, "DELETE /v1/event-consumers/c", "", status)
			}
		})
	}
}

func TestATokenNameReusedWithWiderGrantsCannotChangeAConsumer(t *testing.T) {
	c := &carillonv1.EventConsumer{Owner: "token:etl", RequiredGrants: grantMessages([]access.Grant{grant(access.Viewer, "acme", "*")})}
	if mayChangeConsumer(&access.Principal{Name: c.Owner, Grants: []access.Grant{grant(access.Viewer, "*", "*")}}, c) {
		t.Error("the name gives access")
	}
}
