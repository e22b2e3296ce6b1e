package placement

import (
	"context"
	"slices"

	"github.com/carillon-scheduler/carillon/control"
)

// VoterToRetire returns the store whose etcd member should be removed so that a node without one can take its place,
// or "" if there is none. The store must be lost, a live home node must have no member or a spare learner, and a majority of
// the remaining members must be live. A vote that a switchover is about to move anyway does not wait to be lost, because
// etcd admits no fourth member while one of three is down.
func VoterToRetire(v control.View, members []control.Member) (store string) {
	p := newPlacer(v)
	of := func(s control.StoreView) int {
		return slices.IndexFunc(members, func(m control.Member) bool { return m.Name == control.MemberName(s.Name, s.UUID) })
	}
	leaving := func(s control.StoreView) bool {
		return !s.Live && p.outside(s.UUID) && control.SwitchoverPhaseOf(v.Regions) == control.SwitchoverMovingControl
	}
	spare, living := false, 0
	for _, s := range v.Stores {
		i := of(s)
		switch {
		case i < 0 && control.IsUp(s.StoreRecord) && v.Regions.IsHome(s.Locality):
			spare = true
		case i >= 0 && s.Live && !members[i].Learner:
			living++
		case i >= 0 && s.Live && len(members) > control.Voters:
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
func (c *Controller) removeMember(ctx context.Context, v control.View) error {
	p := newPlacer(v)
	concerned := func(s control.StoreView) bool { return p.lost(s.UUID) || control.IsLocated(s.Locality) }
	if len(v.Stores) <= control.Voters && !v.Regions.IsSet() || !slices.ContainsFunc(v.Stores, concerned) {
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
	if store := control.SurplusMember(v.Regions, control.StoresOf(v), members); store != "" {
		c.cfg.Logger.Info("removing a surplus etcd member to move a vote to another zone or region", "store", store)
		return c.cfg.Members().RemoveMember(ctx, store)
	}
	return nil
}
