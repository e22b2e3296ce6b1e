package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/placement"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	clusterID = "sim"
	// patience is the factor by which the controller gives up on unreachable stores sooner than in production.
	patience = 60
)

// plane is the simulated control plane: a control.Memory that is sometimes unavailable, loses responses, and expires leases
// early or late.
type plane struct {
	mem *control.Memory
	// audit reads the stored state, and belongs to no store.
	audit *control.MemoryPlane
	// away is set while the control plane is unavailable to all nodes. cut holds the names of nodes partitioned from it.
	away bool
	cut  map[string]bool

	stores int
	// seats holds each store's current session.
	seats map[string]*seat
	// view is the current state, and version counts its changes.
	view    control.View
	version uint64
	// split and published are the stored split record and shard map.
	split     control.SplitRecord
	published *shard.Map
	// since records when each store last became live or stopped being live.
	since map[string]standing
	// officer is the store that is currently elected controller.
	officer string
	// ids remembers which replica ids were on a store, for the fault ReusedReplicaID.
	ids map[string]uint64
	// committed holds the shards' commit indexes at the controller's last round. Only runs with regions use it.
	committed map[uint32]uint64
}

// seat is a store's session with the control plane, which lasts for one boot. Its lease expires ttl after renewed.
type seat struct {
	plane      *control.MemoryPlane
	registered bool
	renewed    int64
	ttl        int64
}

// standing records whether a store is live, and since when.
type standing struct {
	live bool
	at   int64
}

func newPlane(first *shard.Map) plane {
	mem := control.NewMemory()
	return plane{
		mem: mem, audit: mem.Plane(), cut: map[string]bool{}, seats: map[string]*seat{}, since: map[string]standing{},
		ids: map[string]uint64{}, committed: map[uint32]uint64{}, published: first,
	}
}

// newStore returns a new, unique store UUID.
func (p *plane) newStore(name string) string {
	p.stores++
	return fmt.Sprintf("%s-disk%d", name, p.stores)
}

func (p *plane) bootstrap(seed control.Seed) error {
	if err := p.audit.Bootstrap(context.Background(), seed); err != nil {
		return err
	}
	view, err := p.audit.Placement(context.Background())
	p.view = view
	return err
}

func (p *plane) start(c *cluster) {
	c.after(100*millisecond, func() { p.heartbeat(c) })
	c.after(500*millisecond, func() { p.govern(c) })
}

// reach returns a node's session, or nil if it cannot reach the control plane. It may arrange for the next response to be
// lost.
func (p *plane) reach(n *node) *seat {
	s := p.seats[n.store]
	if p.away || p.cut[n.name] || s == nil {
		return nil
	}
	if n.c.chance(50) {
		n.c.count(AnswerLost)
		p.mem.LoseAnswers(1)
	}
	return s
}

// done must be called after any operation that may have changed the state. It stops dropping responses and spreads the change.
func (p *plane) done(c *cluster) {
	p.mem.LoseAnswers(0)
	p.spread(c)
}

// joined opens a session for a node that has just started, and registers the node.
func (p *plane) joined(n *node) {
	if old := p.seats[n.store]; old != nil {
		// The lease from the previous boot expires later.
		n.c.after(n.c.leaseTTL(), func() {
			old.plane.Lapse()
			p.spread(n.c)
		})
	}
	p.seats[n.store] = &seat{plane: p.mem.Plane(), ttl: 2 * second}
	p.register(n)
	p.tell(n, p.version, p.view)
}

func (p *plane) register(n *node) {
	again := func() { n.after(n.c.between(100*millisecond, second), func() { p.register(n) }) }
	s := p.reach(n)
	if s == nil {
		again()
		return
	}
	_, err := s.plane.Register(context.Background(), control.Store{
		ClusterID: clusterID, UUID: n.store, Name: n.name, Addr: n.name, Boots: n.boots, BootID: fmt.Sprint(n.boots), Level: bound.MaxLevel,
		Locality: control.Locality{Region: n.region},
	})
	p.done(n.c)
	switch {
	case errors.Is(err, control.ErrUnavailable):
		again()
	case errors.Is(err, control.ErrStoreGone):
		n.c.logf("%s may not come back: it gets an empty disk", n)
		n.lose()
	case err != nil:
		n.c.fail("%s: %w", n, err)
	default:
		s.registered, s.renewed = true, n.c.now
	}
}

// heartbeat renews the leases of running nodes that can reach the control plane, and expires the others after their TTL.
func (p *plane) heartbeat(c *cluster) {
	c.after(100*millisecond, func() { p.heartbeat(c) })
	if p.away {
		return
	}
	for _, store := range slices.Sorted(maps.Keys(p.seats)) {
		s := p.seats[store]
		n := c.byStore(store)
		switch {
		case s.registered && n != nil && n.live() && !p.cut[n.name]:
			s.plane.Beat()
			s.renewed = c.now
		case c.now-s.renewed > s.ttl: // also if the response was lost and the store does not know of its lease
			if s.registered && s.ttl > 3*second {
				c.count(LapsedLate)
			}
			s.plane.Lapse()
			s.renewed, s.ttl = c.now, c.leaseTTL()
		}
	}
	p.spread(c)
}

// leaseTTL returns a random time for which a lease survives without renewal. It is sometimes about three times the usual.
func (c *cluster) leaseTTL() int64 {
	if c.chance(4) {
		return c.between(4*second, 8*second)
	}
	return c.between(second, 3*second)
}

func (p *plane) acquire(n *node, claim control.LeaderClaim) (control.LeaderGrant, error) {
	s := p.reach(n)
	if s == nil {
		return control.LeaderGrant{}, control.ErrUnavailable
	}
	s.plane.Beat()
	grants, err := s.plane.AcquireLeaders(context.Background(), []control.LeaderClaim{claim})
	p.done(n.c)
	if err != nil {
		return control.LeaderGrant{}, err
	}
	return grants[0], nil
}

// spread notifies the nodes of changes. Notifications may be late or repeated.
func (p *plane) spread(c *cluster) {
	view, err := p.audit.Placement(context.Background())
	if err != nil {
		return // the control plane is unavailable; changes are broadcast when it returns
	}
	if c.cfg.Faults.Replica.ReusedReplicaID {
		p.reuse(view.Wanted)
	}
	if sameView(view, p.view) {
		return
	}
	p.view = view
	p.version++
	for _, n := range c.nodes {
		p.tell(n, p.version, view)
	}
}

// tell delivers a version of the control plane's state to a node after a delay.
func (p *plane) tell(n *node, version uint64, view control.View) {
	delay := n.c.between(millisecond, 20*millisecond)
	if n.c.chance(10) {
		n.c.count(EventLate)
		delay = n.c.between(second, 4*second)
	}
	n.c.after(delay, func() {
		switch {
		case n.lost:
		case !n.live() || p.away || p.cut[n.name]:
			p.tell(n, version, view)
		case version >= n.placement.version:
			if version == n.placement.version {
				n.c.count(EventRepeated)
			}
			n.learn(version, view)
		}
	})
	if n.c.chance(10) {
		n.c.after(delay+n.c.between(1, second), func() {
			if n.live() && version == n.placement.version {
				n.c.count(EventRepeated)
				n.learn(version, view)
			}
		})
	}
}

// govern simulates the controller: one elected node at a time carries out what Place and BalanceLeaders decide.
func (p *plane) govern(c *cluster) {
	c.after(500*millisecond, func() { p.govern(c) })
	for _, i := range c.rng.Perm(len(c.nodes)) {
		n := c.nodes[i]
		if !n.live() {
			continue
		}
		s := p.reach(n)
		if s == nil || !s.registered {
			p.mem.LoseAnswers(0)
			continue
		}
		term, err := s.plane.TryCampaign(context.Background())
		p.done(c)
		if err != nil || term == nil {
			continue
		}
		if p.officer != n.store {
			p.officer = n.store
			c.count(ControllerChanged)
		}
		view, err := s.plane.Placement(context.Background())
		if err != nil {
			continue
		}
		p.age(c, view)
		n.watchdog.markUnfit(view)
		if c.cfg.Regions {
			p.observeStandbys(c, &view)
		}
		plan, transfers := placement.Place(view), placement.BalanceLeaders(view)
		if c.cfg.Seed%6 == 3 && !c.cfg.Quiet { // half of the random runs that start with three nodes
			transfers = placement.PackLeaders(view)
		}
		// The decision is carried out after a delay, even if the controller has changed by then.
		delay := c.between(millisecond, 200*millisecond)
		if c.chance(5) {
			delay = c.between(millisecond, 3*second)
		}
		n.after(delay, func() { p.carryOut(n, term, view, plan, transfers) })
		return
	}
}

// age fills in how long each store in view has been live or unreachable, scaled by patience.
func (p *plane) age(c *cluster, view control.View) {
	for i := range view.Stores {
		s := &view.Stores[i]
		was, known := p.since[s.UUID]
		if !known || was.live != s.Live {
			was = standing{s.Live, c.now}
			p.since[s.UUID] = was
		}
		s.For = patience * time.Duration(c.now-was.at) * time.Microsecond
	}
}

func (p *plane) carryOut(n *node, term *control.Term, view control.View, plan placement.Plan, transfers []placement.Transfer) {
	s := p.reach(n)
	if s == nil {
		return
	}
	for _, store := range plan.Gone {
		if err := s.plane.SetStoreState(context.Background(), term, store, control.StoreGone); p.odd(err) {
			n.c.fail("controller %s: %w", n.name, err)
		}
	}
	for _, next := range plan.Changes {
		err := s.plane.ChangeShard(context.Background(), term, next, view.BasisOf(next))
		var gen *control.GenError
		wasSplit := errors.Is(err, control.ErrNoShard) && p.published.IsRetired(next.ID)
		if p.odd(err) && !errors.As(err, &gen) && !errors.Is(err, control.ErrMoved) && !wasSplit {
			n.c.fail("controller %s: %w", n.name, err)
		}
		if err == nil {
			n.c.count(ShardMoved)
			previous, _ := view.Shard(next.ID)
			n.c.countAgain(previous, next)
			n.c.logf("controller %s wants shard %d: %+v", n.name, next.ID, next)
		}
	}
	p.done(n.c)
	p.advanceRegions(n, view)
	for _, t := range transfers {
		n.c.transfer(t.Shard, t.To)
	}
}

// countAgain counts the replicas that next brings back: those dropped before standing, the placement that next replaces.
func (c *cluster) countAgain(standing, next control.Shard) {
	for _, r := range next.Replicas {
		if r.RID < standing.NextRID && !slices.Contains(members(standing), r) {
			c.count(ReplicaWantedAgain)
		}
	}
}

// members returns a shard's desired voters and standbys.
func members(s control.Shard) []control.Replica { return slices.Concat(s.Replicas, s.Standbys) }

// odd reports whether err is an error that a controller should never receive.
func (p *plane) odd(err error) bool {
	return err != nil && !errors.Is(err, control.ErrUnavailable) && !errors.Is(err, control.ErrDeposed)
}

// transfer hands a shard's leadership to the replica on a store.
func (c *cluster) transfer(shard uint32, to string) {
	for _, n := range c.nodes {
		if !n.live() || !n.leads(shard) {
			continue
		}
		for _, r := range n.placement.wanted[shard].Replicas {
			if r.Store == to {
				c.count(LeaderTransferred)
				n.core.TransferLeader(shard, r.RID)
				n.poke()
			}
		}
	}
}

// reuse plants the fault ReusedReplicaID: a replica that returns to a store gets the id that it first had there.
func (p *plane) reuse(wanted []control.Shard) {
	for _, s := range wanted {
		for i := range s.Replicas {
			at := fmt.Sprint(s.ID, s.Replicas[i].Store)
			if first, ok := p.ids[at]; ok {
				s.Replicas[i].RID = first
			} else {
				p.ids[at] = s.Replicas[i].RID
			}
		}
	}
}
