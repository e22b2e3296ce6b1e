package rpc

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/internal/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Access to a consumer follows grants, because the name of a token changes when it is rotated and can be given to someone else. The
// filter alone does not say whose events a consumer reads: a viewer of one tenant may leave it empty. A consumer therefore stores its
// creator's grants, narrowed to the filter, and belongs to every caller that has at least those.

// adminTokenIdentity is the identity of the token from --admin-token-file.
const adminTokenIdentity = "admin-token"

// rolePermission has the permission that distinguishes a role from those that it includes. Workers cannot read events.
var rolePermission = map[carillonv1.Role]access.Permission{
	carillonv1.Role_ROLE_VIEWER: access.Read, carillonv1.Role_ROLE_PRODUCER: access.Write, carillonv1.Role_ROLE_OPERATOR: access.Operate,
}

// grantsWithin narrows the grants of p, which may be nil, to the events that match f. An admin counts as an operator, so that the
// operators of the whole cluster can change every consumer.
func grantsWithin(p *access.Principal, f *carillonv1.EventFilter) []*carillonv1.Grant {
	if p == nil {
		return nil
	}
	narrow := func(patterns []string, name string) []string {
		if name == "" {
			return patterns
		}
		return []string{name}
	}
	var grants []access.Grant
	for _, g := range p.Grants {
		if readsSomeOf(&access.Principal{Grants: []access.Grant{g}}, f) {
			grants = append(grants, access.Grant{
				Role: min(g.Role, access.Operator), Tenants: narrow(g.Tenants, f.GetTenant()), Queues: narrow(g.Queues, f.GetQueue()),
			})
		}
	}
	return grantMessages(grants)
}

func readsSomeOf(p *access.Principal, f *carillonv1.EventFilter) bool {
	return p.Allows(access.Read, cmp.Or(f.GetTenant(), access.Any), cmp.Or(f.GetQueue(), access.Any))
}

// requiredGrants returns the grants that c stores or, if it has none, one for everything that its filter matches.
func requiredGrants(c *carillonv1.EventConsumer) []*carillonv1.Grant {
	if len(c.RequiredGrants) > 0 {
		return c.RequiredGrants
	}
	grants := grantsWithin(unrestricted, c.Filter)
	if c.Owner != adminTokenIdentity {
		grants[0].Role = carillonv1.Role_ROLE_VIEWER
	}
	return grants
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

// isPresumedCreator keeps a consumer from an earlier release usable by its creator, whose grants were not stored.
func isPresumedCreator(p *access.Principal, c *carillonv1.EventConsumer) bool {
	return len(c.RequiredGrants) == 0 && p.Name == c.Owner && readsSomeOf(p, c.Filter)
}

func maySeeConsumer(p *access.Principal, c *carillonv1.EventConsumer) bool {
	return isPresumedCreator(p, c) || !slices.ContainsFunc(requiredGrants(c), func(g *carillonv1.Grant) bool { return !covers(p, access.Read, g) })
}

func mayChangeConsumer(p *access.Principal, c *carillonv1.EventConsumer) bool {
	return isPresumedCreator(p, c) ||
		!slices.ContainsFunc(requiredGrants(c), func(g *carillonv1.Grant) bool { return !covers(p, rolePermission[g.Role], g) })
}

// adoptConsumer gives a consumer without stored grants those of p, which commits to it and may be nil. An operator of the cluster may
// be acting for someone else, who must not be locked out.
func adoptConsumer(p *access.Principal, c *carillonv1.EventConsumer) {
	if len(c.RequiredGrants) == 0 && p != nil && mayChangeConsumer(p, c) && (p.Name == c.Owner || !isClusterOperator(p)) {
		c.RequiredGrants = grantsWithin(p, c.Filter)
	}
}

func isClusterOperator(p *access.Principal) bool {
	return p.Allows(access.Operate, access.All, access.All)
}
