package control

import (
	"context"
	"slices"
)

// Membership is the part of etcd's membership API that the controller needs. Server and Remote implement it.
type Membership interface {
	Members(ctx context.Context) ([]Member, error)
	RemoveMember(ctx context.Context, storeUUID string) error
}

// VoterToRetire returns the store whose etcd member should be removed so that a node without one can take its place,
// or "" if there is none. The store must be lost, a live home node must have no member or a spare learner, and a majority of
// the remaining members must be live. A vote that a switchover is about to move anyway does not wait to be lost, because
// etcd admits no fourth member while one of three is down.
func VoterToRetire(v View, members []Member) (store string) {
	p := newPlacer(v)
	of := func(s StoreView) int {
		return slices.IndexFunc(members, func(m Member) bool { return m.Name == MemberName(s.Name, s.UUID) })
	}
	leaving := func(s StoreView) bool {
		return !s.Live && p.outside(s.UUID) && v.Regions.phase() == SwitchoverMovingControl
	}
	spare, living := false, 0
	for _, s := range v.Stores {
		i := of(s)
		switch {
		case i < 0 && s.isUp() && v.Regions.IsHome(s.Locality):
			spare = true
		case i >= 0 && s.Live && !members[i].Learner:
			living++
		case i >= 0 && s.Live && len(members) > Voters:
			spare = true
		case i >= 0 && (p.lost(s.UUID) || leaving(s)) && store == "":
			store = s.UUID
		}
	}
	if left := len(members) - 1; !spare || living < left/2+1 {
		return ""
	}
	return store
}

// removeMember removes at most one etcd member: that of a lost store if VoterToRetire allows it, or else one that is left
// over from moving a voter to another zone or region.
func (c *Controller) removeMember(ctx context.Context, v View) error {
	p := newPlacer(v)
	concerned := func(s StoreView) bool { return p.lost(s.UUID) || s.Locality.known() }
	if len(v.Stores) <= Voters && !v.Regions.IsSet() || !slices.ContainsFunc(v.Stores, concerned) {
		return nil
	}
	members, err := c.cfg.Members().Members(ctx)
	if err != nil {
		return err
	}
	if store := VoterToRetire(v, members); store != "" {
		c.cfg.Logger.Warn("removing the etcd member of a lost store so that another node can replace it", "store", store)
		return c.cfg.Members().RemoveMember(ctx, store)
	}
	if store := v.Regions.surplusMember(v.records(), members); store != "" {
		c.cfg.Logger.Info("removing a surplus etcd member to move a vote to another zone or region", "store", store)
		return c.cfg.Members().RemoveMember(ctx, store)
	}
	return nil
}
