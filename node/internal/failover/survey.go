package failover

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/control"
)

// survey is the state of the region that is to be the home. Its methods are pure.
type survey struct {
	region string
	// reports begins with that of the called node. missing are the region's other nodes.
	reports []Report
	missing []Node
	// apart are those of the missing nodes that are running, but on the other side of a commit.
	apart []Node
}

// survey collects the reports of all nodes that this node, or one that it reaches, knows to be in its region.
func (p *Participant) survey(ctx context.Context) (survey, error) {
	own, err := p.report(ctx, struct{}{})
	s := survey{region: p.cfg.Region, reports: []Report{own}}
	for asked := []string{own.Node.Store}; err == nil; err = ctx.Err() {
		nodes := slices.DeleteFunc(s.nodes(true), func(n Node) bool { return slices.Contains(asked, n.Store) })
		if len(nodes) == 0 {
			break
		}
		reports, missing, apart := p.collect(ctx, nodes)
		s.apart = append(s.apart, apart...)
		s.reports, s.missing, asked = append(s.reports, reports...), append(s.missing, missing...), append(asked, storesOf(nodes)...)
	}
	// A node with an older copy may have asked stores that have been removed since.
	current := storesOf(s.nodes(true))
	s.missing = slices.DeleteFunc(s.missing, func(n Node) bool { return !slices.Contains(current, n.Store) })
	return s, err
}

func (s survey) own() Report { return s.reports[0] }

// newestCopy returns the report of the node with the newest copy of the control plane. Revisions start again at a failover.
func (s survey) newestCopy() Report {
	return slices.MaxFunc(s.reports, func(a, b Report) int {
		return cmp.Or(cmp.Compare(a.Regions.Failover.Epoch, b.Regions.Failover.Epoch), cmp.Compare(a.Revision, b.Revision),
			cmp.Compare(a.ControlMS, b.ControlMS))
	})
}

// regions returns the newest record of the regions, which a node may have learned after its last copy.
func (s survey) regions() control.Regions {
	newest := s.newestCopy().Regions
	for _, r := range s.reports {
		if r.Regions.Epoch > newest.Epoch {
			newest = r.Regions
		}
	}
	return newest
}

// running returns the unfinished attempt that takes precedence, or nil. It is the record of the node that has come furthest.
func (s survey) running() (running *Record) {
	for _, r := range s.reports {
		if next := r.Running; next != nil && (running == nil || cmp.Or(
			cmp.Compare(next.Epoch, running.Epoch), cmp.Compare(next.ID, running.ID), cmp.Compare(next.Stage, running.Stage)) > 0) {
			running = next
		}
	}
	return running
}

// finished returns the record of the failover that made the region the home, or nil if it is not the home or became it in another way.
func (s survey) finished() *Record {
	regions := s.regions()
	if regions.Home != s.region || regions.Switchover != nil || regions.Failover.Epoch != regions.Epoch {
		return nil
	}
	for _, r := range s.reports {
		if r.Last != nil && r.Last.ID == regions.Failover.ID && r.Last.Plan != nil {
			return r.Last
		}
	}
	return &Record{Attempt: Attempt{Failover: regions.Failover, From: regions.Standby, To: regions.Home}} // all its nodes have been replaced
}

// nodes returns the nodes inside or outside the region, except those that are gone.
func (s survey) nodes(inside bool) (nodes []Node) {
	stores := s.newestCopy().Stores
	for _, r := range stores {
		if r.State != control.StoreGone && (r.Locality.Region == s.region) == inside {
			nodes = append(nodes, Node{r.UUID, r.Name, r.Addr})
		}
	}
	// A new control plane does not list the participants until they have registered.
	if attempt := cmp.Or(s.running(), s.finished()); inside && attempt != nil {
		for _, n := range attempt.Nodes {
			if !slices.ContainsFunc(stores, func(r control.StoreRecord) bool { return r.UUID == n.Store }) {
				nodes = append(nodes, n)
			}
		}
	}
	return nodes
}

// oldHome returns the nodes outside the region. A rebuild marks them as gone before the commit, so the attempt remembers them.
func (s survey) oldHome() []Node {
	nodes := s.nodes(false)
	for _, n := range cmp.Or(s.running(), &Record{}).OldHome {
		if !slices.Contains(nodes, n) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// reached returns the nodes that have reported, ordered by store.
func (s survey) reached() (nodes []Node) {
	for _, r := range s.reports {
		nodes = append(nodes, r.Node)
	}
	slices.SortFunc(nodes, func(a, b Node) int { return cmp.Compare(a.Store, b.Store) })
	return nodes
}

// newAttempt returns an attempt among the nodes that have reported, and its expected plan. It replaces every attempt that they take
// part in. The caller sets its ID, ClusterID and Actor.
func (s survey) newAttempt() (Attempt, *Plan, error) {
	plan, err := Choose(s.reports)
	if err != nil {
		return Attempt{}, nil, err
	}
	regions, builder := s.regions(), s.newestCopy()
	a := Attempt{
		Failover: control.Failover{Epoch: regions.Epoch + 1}, From: regions.Home, To: s.region, OldHome: s.oldHome(), Lost: plan.lost(),
		Nodes: s.reached(), Builder: builder.Node, ControlMS: builder.ControlMS, Abandoned: namesOf(append(s.nodes(false), s.missing...)),
	}
	if a.From == a.To {
		a.From = regions.Standby
	}
	for _, r := range s.reports {
		if r.Running != nil && !slices.Contains(a.Replaces, r.Running.ID) {
			a.Epoch, a.Replaces = max(a.Epoch, r.Running.Epoch+1), append(a.Replaces, r.Running.ID)
		}
	}
	if earlier := cmp.Or(s.running(), s.finished()); earlier != nil && earlier.ControlMS != 0 { // what that one lost is still lost
		a.ControlMS = min(a.ControlMS, earlier.ControlMS)
		a.Abandoned = slices.Compact(slices.Sorted(slices.Values(slices.Concat(a.Abandoned, earlier.Abandoned))))
		a.Abandoned = slices.DeleteFunc(a.Abandoned, func(name string) bool { return slices.Contains(namesOf(a.Nodes), name) })
	}
	return a, plan, nil
}

// obstacle explains why an attempt cannot advance as it is, or returns "".
func (s survey) obstacle(a *Attempt) string {
	apart := a.namesAmong(s.apart) // if this node has not finished, they have
	if len(apart) > 0 && !s.own().Running.isOf(a) {
		return apart[0] + " is running but has not finished; if that lasts, see its log"
	}
	if missing := a.namesAmong(s.missing); len(missing) > 0 && len(apart) == 0 {
		return "waiting for " + strings.Join(missing, ", ") +
			"; nodes restart during a failover, but if one does not return, interrupt the command and repeat it with --accept-lost-shards"
	}
	for _, r := range s.reports {
		switch {
		case !a.includes(r.Node.Store):
		case r.Running != nil && !r.Running.isOf(a) && !slices.Contains(a.Replaces, r.Running.ID):
			return r.Node.Name + " takes part in a competing failover; to replace both, repeat the command with --accept-lost-shards"
		case r.Problem != "":
			return r.Node.Name + ": " + r.Problem
		}
	}
	return ""
}

func storesOf(nodes []Node) (stores []string) {
	for _, n := range nodes {
		stores = append(stores, n.Store)
	}
	return stores
}

// namesOf returns sorted names.
func namesOf(nodes []Node) (names []string) {
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	slices.Sort(names)
	return names
}
