package placement

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

// regionView is viewFrom for a cluster whose stores a to f are in the region eu, u to z in us, and o in neither. A shard's standbys
// follow a slash, and are in upper case once they have caught up: "Abc/Xy".
func regionView(r control.Regions, stores, shards string) control.View {
	var voters, standbys []string
	for _, word := range strings.Fields(shards) {
		before, after, _ := strings.Cut(word, "/")
		voters, standbys = append(voters, before), append(standbys, after)
	}
	v := viewFrom(stores, strings.Join(voters, " "))
	v.Regions, v.CaughtUp = r, map[uint32][]uint64{}
	for i := range v.Stores {
		switch s := &v.Stores[i]; {
		case s.UUID <= "f":
			s.Locality.Region = "eu"
		case s.UUID >= "u":
			s.Locality.Region = "us"
		}
	}
	for i := range v.Wanted {
		s := &v.Wanted[i]
		a := v.Actual[s.ID]
		for _, letter := range strings.Split(standbys[i], "") {
			store := strings.ToLower(letter)
			if k := slices.IndexFunc(a.Voters, func(r control.Replica) bool { return r.Store == store }); k >= 0 {
				s.Standbys = append(s.Standbys, a.Voters[k]) // its demotion is unfinished
				continue
			}
			r := newReplica(s, store)
			s.Standbys, a.Learners = append(s.Standbys, r), append(a.Learners, r)
			if store != letter {
				v.CaughtUp[s.ID] = append(v.CaughtUp[s.ID], r.RID)
			}
		}
		v.Actual[s.ID] = a
	}
	return v
}

var (
	atHome     = control.Regions{Home: "eu", Standby: "us", Epoch: 1}
	preparing  = atHome.SwitchingTo("us", 1)
	movingToUS = control.Regions{
		Home: "us", Standby: "eu", Epoch: 2, Switchover: &control.Switchover{To: "us", Phase: control.SwitchoverMovingShards},
	}
	movingVotes = control.Regions{
		Home: "us", Standby: "eu", Epoch: 2, Switchover: &control.Switchover{To: "us", Phase: control.SwitchoverMovingControl},
	}
	switched = control.Regions{Home: "us", Standby: "eu", Epoch: 2, SwitchedMS: 1}
)

func TestPlaceWithRegions(t *testing.T) {
	for _, c := range []struct {
		name                    string
		regions                 control.Regions
		stores, shards, changes string
	}{
		{"without the record, a region is a zone", control.Regions{}, "a b c x", "Abc", "1:axc/"},
		{"standbys go to the emptiest stores", atHome, "a b c o x y", "Abc Abc Abc", "1:abc/x 2:abc/y 3:abc/x"},
		{"a shard grows only at home", atHome, "a b x y", "A/X", ""},
		{"a lost voter is not replaced outside the home", atHome, "a b c-- o x y", "Abc/X", ""},
		{"a voter is replaced while the standby is down", atHome, "a b c-- d x-", "Abc/x", "1:abd/x"},
		{"unfinished standby changes delay no voter", atHome, "a b c~ d x-", strings.Repeat("Abd>abd/x ", 9) + "Abc/x", "10:abd/x"},
		{"voters are balanced at home", atHome, "a b c d x", "Abc/X Abc/X", "1:adc/x"},
		{"an unreachable standby is waited for", atHome, "a b c x- y", "Abc/x", ""},
		{"a lost standby gets a successor", atHome, "a b c x-- y", "Abc/x", "1:abc/xy"},
		{"and is kept until that has caught up", atHome, "a b c x-- y", "Abc/xy Abc/xY", "2:abc/y"},
		{"the first store to return from a partition replaces no other", atHome, "a b c x+ y-- z--", "Abc/x Abc/y Abc/z", ""},
		{"a standby that returns outlasts its empty successor", atHome, "a b c x y", "Abc/xy Abc/Xy Abc/Y", "2:abc/x"},
		{"it stays if there is no other store", atHome, "a b c x--", "Abc/x", ""},
		{"unless it is gone", atHome, "a b c x!", "Abc/x", "1:abc/"},
		{"a standby's node returns with a new store", atHome, "a b c x- y'", "Abc/x", "1:abc/y"},
		{"a draining standby gets a successor", atHome, "a b c x~ y", "Abc/X", "1:abc/xy"},
		{"and stays until that has caught up", atHome, "a b c x~ y", "Abc/Xy Abc/XY", "2:abc/y"},
		{"standbys are balanced by adding first", atHome, "a b c x y", "Abc/X Abc/X", "1:abc/xy"},
		{"and removing after the catch-up", atHome, "a b c x y", "Abc/Xy Abc/XY Abc/X Abc/X", "2:abc/y"},
		{"no standby region", control.Regions{Home: "eu", Epoch: 1}, "a b c x", "Abc/X", "1:abc/"},
		{"a store without a region keeps nothing", atHome, "a b c o x", "Abo/X Abc/O", "1:abc/x 2:abc/x"},
		{"a voter in the standby region is demoted", atHome, "a b c x", "Abx", "1:abc/x"},
		{"preparing adds two standbys", preparing, "a b c x y z", "Abc/Y", "1:abc/yxz"},
		{"a switchover suspends balancing", preparing, "a b c d x y z", "Abc/XYZ Abc/XYZ", ""},
		{"the commit swaps voters and standbys", movingToUS, "a b c w x y z", "Abc/XYZ", "1:xyz/abc"},
		{"the swap waits for an unreachable target", movingToUS, "a b c w x y z-", "Abc/XYz", ""},
		{"and replaces a lost one", movingToUS, "a b c w x y z--", "Abc/XYz", "1:xyw/zabc"},
		{"a home that has lost a node can be left", movingToUS, "a b c-- x y z", "Abc>abc/XYZ", "1:xyz/abc"},
		{"a single voter becomes three", movingToUS, "a x y z", "A/XYZ", "1:xyz/a"},
		{"a reversal undoes an unfinished swap", movingToUS.SwitchingTo("eu", 1), "a b c x y z", "xyz>abc/abc", "1:abc/xyz"},
		{"former voters stay", switched, "a b c x y z", "Xyz/ABC", ""},
		{"until the day is over", atHome, "a b c x y z", "Abc/XYZ Abc/XYZ Abc/XYZ", "1:abc/z 2:abc/y 3:abc/x"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var changes []string
			for _, s := range Place(regionView(c.regions, c.stores, c.shards)).Changes {
				changes = append(changes, fmt.Sprintf("%d:%s/%s", s.ID, wordOf(s), wordOf(control.Shard{Replicas: s.Standbys})))
			}
			equal(t, strings.Join(changes, " "), c.changes)
		})
	}
}

func TestASwitchoverMovesAFewShardsAtATime(t *testing.T) {
	equal(t, len(Place(regionView(movingToUS, "a b c x y z", strings.Repeat("Abc/XYZ ", 20))).Changes), MaxChanging)
}

func TestLeadersArePackedAtHome(t *testing.T) {
	v := regionView(atHome, "a b c x y z", "Abc/X Abc/Y aBc/Z")
	equal(t, PackLeaders(v), []Transfer{{3, "b", "a"}})
}

func TestReplicasCanMoveOnlyWithinTheirRegion(t *testing.T) {
	for stores, want := range map[string]string{"a b c x~": "", "a b c x~ y": "x", "a b c d x~": "a", "a b c x!": "x"} {
		v, movable := regionView(atHome, stores, "Abc/X"), ""
		for _, store := range []string{"a", "x"} {
			if v.CanMove(v.Wanted[0], store) {
				movable += store
			}
		}
		equal(t, stores+": "+movable, stores+": "+want)
	}
}

func TestControlPlaneVotesMoveHome(t *testing.T) {
	for _, c := range []struct {
		name                                   string
		regions                                control.Regions
		stores, members, next, surplus, leader string
	}{
		{"the standby region is not another zone", atHome, "a b c x", "a b c", "", "", ""},
		{"a learner outside the home is removed", atHome, "a x", "a x?", "", "x", ""},
		{"votes wait for the shards", movingToUS, "a b c x y z", "a b c", "", "", ""},
		{"a vote is added first", movingVotes, "a b c x y z", "a* b c", "x", "", ""},
		{"a move that has begun continues", movingVotes, "a b c x y z", "a* b c y?", "y", "", ""},
		{"not while a voter is down", movingVotes, "a b c- x y z", "a* b c", "", "", ""},
		{"then a follower goes", movingVotes, "a b c x y z", "a b c* x", "", "b", ""},
		{"the leader hands over before it goes", movingVotes, "a b c x y z", "a* x y z", "", "", "x"},
		{"the last vote goes", movingVotes, "a b c x y z", "a x* y z", "", "a", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			stores, members := control.StoresOf(regionView(c.regions, c.stores, "")), membersFrom(c.members)
			equal(t, c.regions.NextVoter(stores, members), c.next)
			equal(t, control.SurplusMember(c.regions, stores, members), c.surplus)
			equal(t, strings.Trim(string(rune(c.regions.NextLeader(stores, members))), "\x00"), c.leader)
		})
	}
	equal(t, VoterToRetire(regionView(movingToUS, "a b c- x", ""), membersFrom("a b c")), "")
	equal(t, VoterToRetire(regionView(movingVotes, "a b c- x", ""), membersFrom("a b c")), "c")
	equal(t, VoterToRetire(regionView(atHome, "a b c-- x", ""), membersFrom("a b c")), "")
	equal(t, VoterToRetire(regionView(atHome, "a b c-- d x", ""), membersFrom("a b c")), "c")
}

func TestAdvanceRegions(t *testing.T) {
	for _, c := range []struct {
		name                          string
		regions                       control.Regions
		stores, shards, members, want string
	}{
		{"a replica needs a snapshot", preparing, "a b c x y z", "Abc/XYZ Abc/XYz", "a b c", "eu 1 preparing 1/2 "},
		{"a node is down", preparing, "a b c x y z-", "Abc/XYZ", "a b c", "eu 1 preparing 0/1 shard 1 is waiting for node node-z"},
		{"a node is lost", preparing, "a b c x y z--", "Abc/XYZ", "a b c", "eu 1 preparing 0/1 region us needs 3 running nodes"},
		{"the commit", preparing, "a b c x y z", "Abc/XYZ", "a b c", "us 2 moving-shards 0/1 "},
		{
			"shards count once published",
			movingToUS,
			"a b c x y z",
			"Xyz/abc Xyz>abc/abc abc/XYZ",
			"a b c",
			"us 2 moving-shards 1/3 shard 3 has no leader",
		},
		{"a reversal is offered", movingToUS, "a b c x y z-", "Abc/XYz", "a b c",
			"us 2 moving-shards 0/1 shard 1 is waiting for node node-z, which is unreachable; start it, or reverse the switchover"},
		{"all shards have moved", movingToUS, "a b c x y z", "Xyz/abc", "a b c", "us 2 moving-control-plane 0/3 "},
		{"a member is left", movingVotes, "a b c x y z", "Xyz/abc", "a x y z", "us 2 moving-control-plane 2/3 "},
		{"a voter is down", movingVotes, "a b- c x y z", "Xyz/abc", "a b x", "us 2 moving-control-plane 1/3 node node-b has a vote"},
	} {
		t.Run(c.name, func(t *testing.T) {
			v := regionView(c.regions, c.stores, c.shards)
			r, changed := AdvanceRegions(v, membersFrom(c.members), 5)
			s := r.Switchover
			got := fmt.Sprintf("%s %d %s %d/%d %s", r.Home, r.Epoch, s.Phase, s.Done, s.Total, s.Message)
			if !changed || !strings.HasPrefix(got, c.want) || strings.HasSuffix(c.want, " ") && s.Message != "" {
				t.Fatalf("got %q (changed: %t), want %q", got, changed, c.want)
			}
		})
	}
	v := regionView(movingVotes, "a b c x y z", "Xyz/abc")
	v.Regions, _ = AdvanceRegions(v, membersFrom("x y z"), 1)
	equal(t, v.Regions, switched)
	_, changed := AdvanceRegions(v, nil, keepFormerVoters.Milliseconds())
	equal(t, changed, false)
	r, _ := AdvanceRegions(v, nil, keepFormerVoters.Milliseconds()+1)
	equal(t, r.SwitchedMS, 0)
}

func TestAReversalIsNotOfferedIfTheOldHomeHasTooFewNodes(t *testing.T) {
	for _, stores := range []string{"a b c-- x y z-", "a b c-- x y z--"} {
		r, _ := AdvanceRegions(regionView(movingToUS, stores, "Abc/XYz"), nil, 5)
		if message := r.Switchover.Message; message == "" || strings.Contains(message, "reverse") {
			t.Errorf("%s: the message is %q", stores, message)
		}
	}
}

// regionModel plays the controller, the shards' leaders and etcd's members.
type regionModel struct {
	t         *rapid.T
	v         control.View
	voters    []string
	destroyed map[string]bool
	nowMS     int64
}

// round makes one round of decisions, lets the shards for which settles is true reach them, and reports whether anything changed.
func (m *regionModel) round(settles func() bool) (changed bool) {
	t, v := m.t, &m.v
	members := membersFrom(strings.Join(m.voters, " "))
	p := newPlacer(*v)
	next, changed := AdvanceRegions(*v, members, m.nowMS)
	if next.Epoch != v.Regions.Epoch {
		for _, s := range v.Wanted {
			if len(v.CaughtUp[s.ID]) < control.MaxReplicas {
				t.Fatalf("committed while %v has only %v", s, v.CaughtUp[s.ID])
			}
		}
	}
	for _, s := range Place(*v).Changes {
		m.check(p, v.Wanted[s.ID-1], s)
		v.Wanted[s.ID-1], changed = s, true
	}
	for _, s := range v.Wanted {
		if !p.settled(s) && settles() {
			m.settle(s)
			changed = true
		}
	}
	if store := v.Regions.NextVoter(control.StoresOf(*v), members); store != "" {
		if p.outside(store) {
			t.Fatalf("%s outside the home gets a vote", store)
		}
		m.voters, changed = append(m.voters, store), true
	} else if store := control.SurplusMember(v.Regions, control.StoresOf(*v), members); store != "" {
		m.voters, changed = slices.DeleteFunc(m.voters, func(s string) bool { return s == store }), true
	}
	if len(m.voters) < control.Voters {
		t.Fatalf("the control plane's voters are %v", m.voters)
	}
	v.Regions = next
	return changed
}

func (m *regionModel) check(p *placer, old, s control.Shard) {
	if done, err := control.SuccessorShard(old, m.v.Actual[s.ID], s, m.v.BasisOf(s)); done || err != nil ||
		len(s.Replicas) != control.MaxReplicas {
		m.t.Fatalf("%v after %v: %v", s, old, err)
	}
	for _, r := range control.AllReplicas(s) {
		switch isVoter := slices.Contains(s.Replicas, r); {
		case m.destroyed[fmt.Sprint(s.ID, r.RID)]:
			m.t.Fatalf("%v wants the destroyed replica %d", s, r.RID)
		case isVoter && !slices.Contains(old.Replicas, r) && p.outside(r.Store):
			m.t.Fatalf("%v gives a vote to %s outside the home", s, r.Store)
		case !isVoter && !slices.Contains(old.Standbys, r) && !m.v.Regions.IsStandby(p.stores[r.Store].Locality):
			m.t.Fatalf("%v has a standby on %s", s, r.Store)
		}
	}
}

func (m *regionModel) settle(s control.Shard) {
	m.v.Actual[s.ID] = control.Actual{Shard: s.ID, Gen: s.Gen, Voters: s.Replicas, Learners: s.Standbys}
	m.v.Leaders[s.ID], m.v.CaughtUp[s.ID] = s.Replicas[0].Store, nil
	for rid := uint64(1); rid < s.NextRID; rid++ {
		if slices.ContainsFunc(control.AllReplicas(s), func(r control.Replica) bool { return r.RID == rid }) {
			m.v.CaughtUp[s.ID] = append(m.v.CaughtUp[s.ID], rid)
		} else {
			m.destroyed[fmt.Sprint(s.ID, rid)] = true
		}
	}
}

func (m *regionModel) rest() {
	for rounds := 0; m.round(func() bool { return true }); rounds++ {
		if rounds > 300 {
			m.t.Fatalf("it never comes to rest: %+v", m.v)
		}
	}
}

func (m *regionModel) replicasCreated() (n uint64) {
	for _, s := range m.v.Wanted {
		n += s.NextRID
	}
	return n
}

func drawRegionModel(t *rapid.T, stores ...string) *regionModel {
	shards := strings.Repeat("Abc ", rapid.IntRange(1, 20).Draw(t, "shards"))
	v := regionView(atHome, rapid.SampledFrom(stores).Draw(t, "stores"), shards)
	return &regionModel{t: t, v: v, voters: []string{"a", "b", "c"}, destroyed: map[string]bool{}, nowMS: 1}
}

func TestSwitchoversConvergeWhateverHappensToTheStores(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		m := drawRegionModel(t, "a b c x y z", "a b c d o w x y z", "a b c d e u v w x y z")
		v, want := &m.v, "eu"
		for range rapid.IntRange(0, 40).Draw(t, "events") {
			s := &v.Stores[rapid.IntRange(0, len(v.Stores)-1).Draw(t, "store")]
			switch event := rapid.SampledFrom([]string{"eu", "us", "down", "drain", "up", "up", "", "", ""}).Draw(t, "event"); event {
			case "eu", "us":
				v.Regions, want = v.Regions.SwitchingTo(event, m.nowMS), event
			case "down":
				s.Live, s.For = false, rapid.SampledFrom([]time.Duration{time.Second, time.Hour}).Draw(t, "for")
			case "drain":
				s.State = control.StoreDraining
			case "up":
				s.Live, s.State = true, control.StoreUp
			}
			m.round(func() bool { return rapid.Bool().Draw(t, "settles") })
		}
		m.rest()
		for i := range v.Stores {
			v.Stores[i].Live, v.Stores[i].State, v.Stores[i].For = true, control.StoreUp, time.Hour
		}
		m.rest()
		m.nowMS += keepFormerVoters.Milliseconds()
		m.rest()
		if v.Regions.Home != want || v.Regions.Switchover != nil || v.VotesOutside(membersFrom(strings.Join(m.voters, " "))) {
			t.Fatalf("the home is not %s alone: %+v, members %v", want, *v, m.voters)
		}
		p := newPlacer(*v)
		var counts []int
		for _, store := range p.usableStandby {
			counts = append(counts, p.replicas[store])
		}
		if slices.Max(counts)-slices.Min(counts) > 1 ||
			slices.ContainsFunc(v.Wanted, func(s control.Shard) bool { return len(s.Standbys) != 1 }) {
			t.Fatalf("standbys per store: %v in %v", counts, v.Wanted)
		}
	})
}

func TestASwitchoverIsReversedAtEveryStepWithoutNewReplicas(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		m := drawRegionModel(t, "a b c x y z")
		m.rest()
		m.v.Regions = m.v.Regions.SwitchingTo("us", m.nowMS)
		for range rapid.IntRange(0, 30).Draw(t, "rounds") {
			m.round(func() bool { return rapid.IntRange(0, 3).Draw(t, "settles") > 0 })
		}
		created, epoch := m.replicasCreated(), uint64(1)
		if m.v.Regions.Home == "us" {
			epoch = 3
		}
		m.v.Regions = m.v.Regions.SwitchingTo("eu", m.nowMS)
		m.rest()
		r := m.v.Regions
		if r.Home != "eu" || r.Epoch != epoch || r.Switchover != nil || m.v.VotesOutside(membersFrom(strings.Join(m.voters, " "))) {
			t.Fatalf("want the home eu in epoch %d: %+v, members %v", epoch, m.v, m.voters)
		}
		if epoch > 1 && m.replicasCreated() != created {
			t.Fatalf("the reversal created %d replicas", m.replicasCreated()-created)
		}
	})
}
