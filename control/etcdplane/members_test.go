package etcdplane

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/control"
)

// A lone member becomes three; one of them loses its disk and comes back as a new member; another one is removed.
func TestTheLivesOfThreeMembers(t *testing.T) {
	t.Parallel()
	n1, n2, n3 := newNode(t, "n1", "11111111-a"), newNode(t, "n2", "22222222-a"), newNode(t, "n3", "33333333-a")

	lone := startServer(t, ServerConfig{Dir: n1.dir, Name: "n1", Token: "cluster-1"})
	_, err := lone.Client().Put(t.Context(), "/first", "1")
	must(t, err)
	loneID := lone.MemberID()
	lone.Close()

	n1.start("")
	equal(t, n1.server.MemberID(), loneID)
	retried(t, func() error { return n1.server.SetPeerURL(t.Context()) })
	equal(t, n1.server.LocalMembers(), []control.Member{{ID: loneID, Name: "n1-11111111", PeerURL: n1.url(), Started: true, Leader: true}})
	equal(t, n1.get("/first"), "1")

	// The second node waits for a third before it votes.
	n2.join(n1)
	oldID := n2.server.MemberID()
	n2.waitsToVote()
	equal(t, voters(t, n2), []string{"n1-11111111"})
	equal(t, n2.get("/first"), "1")
	n2.isOfFullUse()
	stale := n3.admitted(n1).InitialCluster
	equal(t, n3.admitted(n2).InitialCluster, stale)
	n3.start(stale)
	becomeVoters(t, n2, n3, n1)
	equal(t, voters(t, n3), []string{"n1-11111111", "n2-22222222", "n3-33333333"})
	full := newNode(t, "n4", "44444444-a").admitted(n1)
	equal(t, full.InitialCluster, "")
	equal(t, len(full.Members), 3)

	n2.stop()
	n3.put("/second", "2")
	n2.losesItsDisk(n1, oldID, stale)
	equal(t, voters(t, n1), []string{"n1-11111111", "n2-2b2b2b2b", "n3-33333333"})

	// The leader goes; the two that are left, one of them the new one, have everything and go on.
	n1.stop()
	n3.put("/third", "3")
	equal(t, n2.get("/first")+n2.get("/second")+n2.get("/third"), "123")

	// A member learns that it was removed, also if it was down.
	n2.removeMember(n1.store)
	n1.open("")
	wantError(t, n1.server.Ready(t.Context()), control.ErrRemoved)
	stopped := make(chan error, 1)
	go func() { stopped <- n3.server.Run(t.Context()) }()
	n2.removeMember(n3.store)
	wantError(t, next(t, stopped), control.ErrRemoved)
	equal(t, voters(t, n2), []string{"n2-2b2b2b2b"})
	equal(t, n2.get("/third"), "3")
}

// The only voter dies before the others have their votes: they wait for it, and do not call it without a pause.
func TestALearnerWaitsQuietlyForADeadLeader(t *testing.T) {
	t.Parallel()
	n1, n2, n3 := newNode(t, "n1", "11111111-a"), newNode(t, "n2", "22222222-a"), newNode(t, "n3", "33333333-a")
	n1.start("")
	n2.join(n1)
	n3.join(n1)
	n2.put("/seen", "all three")
	equal(t, mayVote(n2.server.LocalMembers(), n2.server.MemberID()), true)
	n1.stop()
	dead, err := net.Listen("tcp", strings.TrimPrefix(n1.url(), "https://"))
	must(t, err)
	calls := make(chan int)
	go func() {
		n := 0
		for conn, err := dead.Accept(); err == nil; conn, err = dead.Accept() {
			n++
			_ = conn.Close()
		}
		calls <- n
	}()
	began := time.Now()
	n2.waitsToVote()
	must(t, dead.Close())
	if n, took := <-calls, time.Since(began); float64(n) > 250*took.Seconds() { // the streams of both learners call ten times a second each
		t.Errorf("%d calls in %v", n, took)
	}
}

// waitsToVote checks that a learner stays one for now.
func (n *node) waitsToVote() {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), 3*promoteEvery)
	defer cancel()
	wantError(n.t, n.server.AwaitVote(ctx, always, noSuccessor), context.DeadlineExceeded)
}

// isOfFullUse checks that the plane works over a member that does not vote or lead: its lease, leader leases, a term, a watch.
func (n *node) isOfFullUse() {
	t := n.t
	p := openEtcd(t, n.server)
	_, err := p.Register(t.Context(), store("b", 1))
	must(t, err)
	lease := p.session.current()
	p.renew(t.Context())
	equal(t, p.session.current(), lease)
	equal(t, p.Health(t.Context()).LeaseLive, true)
	told := make(chan control.LeaderRecord, 10)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 2)
	go func() { done <- p.Run(ctx) }()
	go func() { done <- p.WatchLeaders(ctx, func(r control.LeaderRecord) { told <- r }) }()
	grants, err := p.AcquireLeaders(t.Context(), []control.LeaderClaim{{Shard: 1, Epoch: 6}})
	must(t, err)
	equal(t, grants[0].Held, true)
	equal(t, next(t, told), control.LeaderRecord{Shard: 1, Epoch: 6, Store: "b", Addr: "b:7070"})
	term, err := p.Campaign(t.Context())
	must(t, err)
	must(t, p.SetStoreState(t.Context(), term, "b", control.StoreDraining))
	must(t, p.Resign(t.Context(), term))
	cancel()
	<-done
	<-done
}

// losesItsDisk checks that a node without its disk never starts under its old id, and makes it a new member.
func (n *node) losesItsDisk(by *node, oldID uint64, stale string) {
	t := n.t
	must(t, os.RemoveAll(n.dir))
	for _, uuid := range []string{n.store, "2b2b2b2b-b"} {
		n.store = uuid
		_, err := OpenServer(t.Context(), n.config(stale))
		wantError(t, err, control.ErrNotAdmitted)
		if holds, err := HoldsMember(n.dir); holds || err != nil {
			t.Fatalf("a refused start left a member: %v", err)
		}
	}
	admission := n.admitted(by)
	// An earlier admission is not accepted, even though the address now belongs to a new member.
	other := n.config(stale)
	other.Name = control.MemberName(n.name, "2c2c2c2c")
	_, err := OpenServer(t.Context(), other)
	wantError(t, err, control.ErrNotAdmitted)

	n.start(admission.InitialCluster)
	if n.server.MemberID() == oldID {
		t.Fatal("it started under its old id")
	}
	becomeVoters(t, n)
	equal(t, n.get("/second"), "2")
}

func (n *node) removeMember(store string) {
	n.t.Helper()
	retried(n.t, func() error { return n.server.RemoveMember(n.t.Context(), store) })
}

// postRaft sends n a raft message as another member would.
func postRaft(t *testing.T, n *node, from, to uint64) int {
	t.Helper()
	body, err := proto.Marshal(&raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: &from, To: &to})
	must(t, err)
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, n.url()+"/raft", bytes.NewReader(body))
	must(t, err)
	r.Header.Set("X-Server-From", strconv.FormatUint(from, 16))
	r.Header.Set("X-Server-Version", version.Version)
	r.Header.Set("X-Min-Cluster-Version", version.MinClusterVersion)
	r.Header.Set("X-Etcd-Cluster-ID", n.server.etcd.Server.Cluster().ID().String())
	client, err := n.config("").peerClient()
	must(t, err)
	defer client.CloseIdleConnections()
	response, err := client.Do(r)
	must(t, err)
	must(t, response.Body.Close())
	return response.StatusCode
}

// A lagging member may mistake a new member for its predecessor at the same address. It must not get the response
// meant for a removed member, on which it would stop and abandon its data.
func TestAMessageForAPredecessorIsNotAnsweredAsToARemovedMember(t *testing.T) {
	t.Parallel()
	n := newNode(t, "n1", "11111111-a")
	n.start("")
	if status := postRaft(t, n, n.server.MemberID(), 4711); status < 500 {
		t.Errorf("status is %d", status)
	}
}

// Two nodes that ask at the same time each start with a list of members that may lack the other.
func TestNodesThatJoinAtTheSameTimeBothGetIn(t *testing.T) {
	t.Parallel()
	n1, n2, n3 := newNode(t, "n1", "11111111-a"), newNode(t, "n2", "22222222-a"), newNode(t, "n3", "33333333-a")
	n1.start("")
	second := n2.admitted(n1)
	third := n3.admitted(n1)
	n2.start(second.InitialCluster)
	n2.waitsToVote()
	n3.start(third.InitialCluster)
	becomeVoters(t, n2, n3)
	equal(t, len(voters(t, n1)), 3)
	// All three at once after a stop: nobody can be ready before the others serve their peers.
	for _, n := range []*node{n1, n2, n3} {
		n.halt()
	}
	for _, n := range []*node{n1, n2, n3} {
		n.open("")
	}
	for _, n := range []*node{n1, n2, n3} {
		must(t, n.server.Ready(t.Context()))
		must(t, n.server.AwaitVote(t.Context(), always, noSuccessor))
	}
}

// A member that has just joined replays the cluster's history, and reports the members of that time. etcd trusts the
// peer with the lowest address.
func TestAJoinerDoesNotTakeItsPredecessorsIDFromAPeerThatLags(t *testing.T) {
	t.Parallel()
	for name, store := range map[string]string{"another store": "3b3b3b3b-b", "the same store": "33333333-a"} {
		t.Run(name, func(t *testing.T) { joinBesideAPeerThatLags(t, store) })
	}
}

func joinBesideAPeerThatLags(t *testing.T, store string) {
	leader, lagging, joiner := newNode(t, "n1", "11111111-a"), newNode(t, "n2", "22222222-a"), newNode(t, "n3", "33333333-a")
	leader.addr, lagging.addr = max(leader.addr, lagging.addr), min(leader.addr, lagging.addr)
	leader.start("")
	lagging.admitted(leader)
	members := joiner.admitted(leader).Members
	predecessor := members[slices.IndexFunc(members, func(m control.Member) bool { return isMemberOfNode(m, "n3") })]
	past := httptest.NewRecorder()
	leader.server.PeerHandler().ServeHTTP(past, httptest.NewRequest(http.MethodGet, "/members", nil))
	lagging.serve(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		maps.Copy(w.Header(), past.Header())
		_, _ = w.Write(past.Body.Bytes()) // a client that has gone needs no response
	}))

	_, err := leader.server.removeMember(t.Context(), predecessor.ID)
	must(t, err)
	joiner.store = store
	joiner.server, err = OpenServer(t.Context(), joiner.config(joiner.admitted(leader).InitialCluster))
	wantError(t, err, control.ErrNotAdmitted)

	lagging.stop()
	joiner.join(leader)
	joiner.put("/first", "1")
}

func TestPlanAdmission(t *testing.T) {
	member := func(name, addr string, marks string) control.Member {
		return control.Member{Name: name, PeerURL: addr, Learner: strings.Contains(marks, "l"), Started: strings.Contains(marks, "s")}
	}
	one, three := member("n1-11111111", "1", "s"), member("n3-33333333", "3", "s")
	for _, c := range []struct {
		name    string
		members []control.Member
		want    admissionPlan
	}{
		{"first of others", []control.Member{one}, admissionPlan{add: true}},
		{"third", []control.Member{one, three}, admissionPlan{add: true}},
		{"enough", []control.Member{one, three, member("n4-44444444", "4", "ls")}, admissionPlan{}},
		{"asks again", []control.Member{one, member("n2-2222abcd", "2", "l"), three}, admissionPlan{admitted: true}},
		{"asks again after it has started", []control.Member{one, member("n2-2222abcd", "2", "ls"), three},
			admissionPlan{remove: []control.Member{member("n2-2222abcd", "2", "ls")}, add: true}},
		{"asks again after it has voted", []control.Member{one, member("n2-2222abcd", "2", "s"), three},
			admissionPlan{remove: []control.Member{member("n2-2222abcd", "2", "s")}, add: true}},
		{"has lost its disk", []control.Member{one, member("n2-00000000", "2", "s"), three},
			admissionPlan{remove: []control.Member{member("n2-00000000", "2", "s")}, add: true}},
		{"has lost its disk before it started", []control.Member{one, member("n2-00000000", "2", "l")},
			admissionPlan{remove: []control.Member{member("n2-00000000", "2", "l")}, add: true}},
		{"has moved", []control.Member{one, member("n2-2222abcd", "9", "s"), three},
			admissionPlan{remove: []control.Member{member("n2-2222abcd", "9", "s")}, add: true}},
		{"at the address of another", []control.Member{one, member("n5-55555555", "2", "s")},
			admissionPlan{remove: []control.Member{member("n5-55555555", "2", "s")}, add: true}},
		{"name that begins like another's", []control.Member{one, member("n2-b-00000000", "7", "s")}, admissionPlan{add: true}},
	} {
		t.Run(c.name, func(t *testing.T) {
			equal(t, planAdmission(c.members, control.Joiner{Name: "n2", StoreUUID: "2222abcd-e", PeerURL: "2"}), c.want)
		})
	}
}

// A member whose log no longer goes back to the beginning sends a joiner its database.
func TestAJoinerGetsASnapshot(t *testing.T) {
	t.Parallel()
	n1, n2 := newNode(t, "n1", "11111111-a"), newNode(t, "n2", "22222222-a")
	n1.start("")
	group := new(errgroup.Group)
	group.SetLimit(16)
	for i := range snapshotEntries + catchUpEntries {
		group.Go(func() error {
			_, err := n1.server.Client().Put(t.Context(), fmt.Sprintf("/%d", i%100), strings.Repeat("x", 100))
			return err
		})
	}
	must(t, group.Wait())
	n1.put("/last", "1")
	n2.join(n1)
	equal(t, n2.get("/last"), "1")
	received, err := filepath.Glob(filepath.Join(n2.dir, "member", "snap", "*.snap"))
	must(t, err)
	equal(t, len(received), 1)

	// Its directory is that of one of two now: without its address it would wait for the other for ever.
	n2.stop()
	alone := n2.config("")
	alone.PeerURL, alone.TLS = "", control.TLSFiles{}
	if _, err := OpenServer(t.Context(), alone); err == nil || !strings.Contains(err.Error(), "one of 2 members") {
		t.Fatalf("error is %v", err)
	}
}

func TestWhichLearnersMayVote(t *testing.T) {
	voter := func(id uint64) control.Member { return control.Member{ID: id, Started: true} }
	learner := func(id uint64) control.Member { return control.Member{ID: id, Started: true, Learner: true} }
	unstarted := func(id uint64) control.Member { return control.Member{ID: id, Learner: true} }
	for _, c := range []struct {
		name    string
		members []control.Member
		may     string
	}{
		{"two nodes", []control.Member{voter(1), learner(2)}, ""},
		{"the third has not come yet", []control.Member{voter(1), learner(2), unstarted(3)}, ""},
		{"three nodes", []control.Member{voter(1), learner(2), learner(3)}, "2 3"},
		{"one in the place of a lost one", []control.Member{voter(1), voter(2), learner(3)}, "3"},
		{"two in the place of a lost one, admitted at once", []control.Member{voter(1), learner(2), voter(3), learner(4)}, "2"},
		{"one too many", []control.Member{voter(1), voter(2), voter(3), learner(4)}, ""},
		{"three in the place of two", []control.Member{voter(5), learner(2), learner(3), learner(4)}, "2 3"},
	} {
		var may []string
		for _, m := range c.members {
			if m.Learner && mayVote(c.members, m.ID) {
				may = append(may, fmt.Sprint(m.ID))
			}
		}
		if got := strings.Join(may, " "); got != c.may {
			t.Errorf("%s: %s may vote, want %s", c.name, got, c.may)
		}
	}
}
