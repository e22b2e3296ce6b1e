package events

import (
	"cmp"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
)

// Access to a consumer follows grants, because the name of a token changes when it is rotated and can be given to someone else. The
// filter alone does not say whose events a consumer reads: a viewer of one tenant may leave it empty. A consumer therefore stores its
// creator's grants. They are not narrowed to the filter, which would make every wider viewer look like a rotated token.

// tokenIdentityPrefix precedes the name of an API token in its identity.
const tokenIdentityPrefix = "token:"

// rolePermission has the permission that distinguishes a role from those that it includes. Workers cannot read events.
var rolePermission = map[carillonv1.Role]access.Permission{
	carillonv1.Role_ROLE_VIEWER: access.Read, carillonv1.Role_ROLE_PRODUCER: access.Write, carillonv1.Role_ROLE_OPERATOR: access.Operate,
}

// grantsFor returns the grants by which p, which may be nil, reads events that match f. An admin counts as an operator.
func grantsFor(p *access.Principal, f *carillonv1.EventFilter) []*carillonv1.Grant {
	if p == nil {
		return nil
	}
	var grants []access.Grant
	for _, g := range p.Grants {
		if readsSomeOf(&access.Principal{Grants: []access.Grant{g}}, f) {
			grants = append(grants, access.Grant{Role: min(g.Role, access.Operator), Tenants: g.Tenants, Queues: g.Queues})
		}
	}
	return convert.GrantMessages(grants)
}

// narrowGrants limits a result of grantsFor to the tenant and queue of f.
func narrowGrants(grants []*carillonv1.Grant, f *carillonv1.EventFilter) (narrowed []*carillonv1.Grant) {
	narrow := func(patterns []string, name string) []string {
		if name == "" {
			return patterns
		}
		return []string{name}
	}
	for _, g := range grants {
		narrowed = append(narrowed, &carillonv1.Grant{Role: g.Role, Tenants: narrow(g.Tenants, f.GetTenant()), Queues: narrow(g.Queues, f.GetQueue())})
	}
	return narrowed
}

func readsSomeOf(p *access.Principal, f *carillonv1.EventFilter) bool {
	return p.Allows(access.Read, cmp.Or(f.GetTenant(), access.Any), cmp.Or(f.GetQueue(), access.Any))
}

// coversEvents reports whether p has a permission for all events of c. Without stored grants, those are all that match its filter.
func coversEvents(p *access.Principal, permission access.Permission, c *carillonv1.EventConsumer) bool {
	grants := c.RequiredGrants
	if len(grants) == 0 {
		grants = grantsFor(guard.Unrestricted, c.Filter)
	}
	return !slices.ContainsFunc(narrowGrants(grants, c.Filter), func(g *carillonv1.Grant) bool { return !covers(p, permission, g) })
}

// covers reports whether p has a permission for all tenants and queues of g. A prefix pattern matches only an equal or shorter one.
func covers(p *access.Principal, permission access.Permission, g *carillonv1.Grant) bool {
	for _, tenant := range g.Tenants {
		if slices.ContainsFunc(g.Queues, func(queue string) bool { return !p.Allows(permission, tenant, queue) }) {
			return false
		}
	}
	return true
}

// includesGrants reports whether have allows everything that want does.
func includesGrants(have, want []*carillonv1.Grant) bool {
	p := &access.Principal{}
	for _, g := range have {
		p.Grants = append(p.Grants, access.Grant{Role: access.Role(g.Role), Tenants: g.Tenants, Queues: g.Queues})
	}
	return !slices.ContainsFunc(want, func(g *carillonv1.Grant) bool { return !covers(p, rolePermission[g.Role], g) })
}

// isOwnerByName is false for tokens, whose grants never change: one with the owner's name and other grants is another token.
func isOwnerByName(p *access.Principal, c *carillonv1.EventConsumer) bool {
	return p.Name == c.Owner && c.Owner != access.Anonymous && !strings.HasPrefix(c.Owner, tokenIdentityPrefix)
}

func maySeeConsumer(p *access.Principal, c *carillonv1.EventConsumer) bool {
	return coversEvents(p, access.Read, c) || mayChangeConsumer(p, c)
}

func mayChangeConsumer(p *access.Principal, c *carillonv1.EventConsumer) bool {
	switch grants := grantsFor(p, c.Filter); {
	case len(grants) == 0:
		return false
	case coversEvents(p, access.Operate, c):
		return true
	case isOwnerByName(p, c):
		return includesGrants(grants, narrowGrants(c.RequiredGrants, c.Filter))
	default:
		return includesGrants(grants, c.RequiredGrants) && includesGrants(c.RequiredGrants, grants)
	}
}

// adoptConsumer gives a consumer without stored grants those of p, which commits to it and may be nil, if p is its owner.
func adoptConsumer(p *access.Principal, c *carillonv1.EventConsumer) {
	if len(c.RequiredGrants) == 0 && p != nil && isOwnerByName(p, c) {
		c.RequiredGrants = grantsFor(p, c.Filter)
	}
}
