package replica

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// newWork treats commands named new… as new work, with a maximum queue delay of one millisecond per letter of the
// name.
func newWork(c *Config) {
	c.Patience = func(cmd *storagev1.Command) time.Duration {
		if !strings.HasPrefix(cmd.RequestId, "new") {
			return 0
		}
		return time.Duration(len(cmd.RequestId)) * time.Millisecond
	}
}

// Commands for accepted work overtake new work, which still gets its share of every turn.
func TestAcceptedWorkGoesFirst(t *testing.T) {
	var entries []int
	s := newSolo(t, func(c *Config) {
		newWork(c)
		c.Hooks.Entry = func(commands, _ int) { entries = append(entries, commands) }
	}).established()
	s.propose("flight")
	s.turn()
	for i := range 3 {
		s.propose(fmt.Sprintf("new %d", i) + strings.Repeat(" ", sheddableTurnBytes/2))
	}
	for i := range 2 * maxEntryCommands {
		s.propose(fmt.Sprint("old ", i))
	}
	s.settle()
	var order []string
	for _, got := range s.got {
		order = append(order, strings.Fields(got)[0]+strings.Trim(strings.Fields(got)[1], ":"))
	}
	const full = maxEntryCommands - 1
	want := map[int]string{
		1: "old0", full: fmt.Sprint("old", full-1), full + 1: "new0",
		full + 2: fmt.Sprint("old", full), 2*full + 2: "new1", 2*full + 3: fmt.Sprint("old", 2*full), 2*full + 5: "new2",
	}
	for place, name := range want {
		if order[place] != name {
			t.Errorf("place %d has %q, must have %q", place, order[place], name)
		}
	}
	if want := []int{1, maxEntryCommands, maxEntryCommands, 3}; !slices.Equal(entries, want) {
		t.Errorf("entries have %v commands, must have %v", entries, want)
	}
}

// New work is shed once the queue delay exceeds its maximum, so less urgent work is shed sooner. Accepted work is
// never shed for delay.
func TestNewWorkIsShedByQueueDelay(t *testing.T) {
	s := newSolo(t, newWork)
	s.settle()
	s.propose("new head") // waits for the lease
	s.turn()
	waited := func(ms int) {
		s.stamp += int64(ms) - 1
		campaignNow(s.core, 1) // work for a turn
		s.turn()
	}
	waited(7)
	s.propose("new 678")
	waited(1)
	s.propose("new 678")
	s.propose("new 6789")
	s.propose("old")
	waited(1)
	s.propose("new 6789")
	s.core.LeaseHeld(1, 6)
	s.settle()
	overloaded := ": " + ErrOverloaded.Error()
	if c := s.core.Counters(); c.Shed != 2 || c.Refused != 2 {
		t.Errorf("%d shed, %d refused", c.Shed, c.Refused)
	}
	slices.Sort(s.got)
	s.wantGot("new 6789: 4", "new 6789"+overloaded, "new 678: 3", "new 678"+overloaded, "new head: 2", "old: 1")
	s.propose("new again")
	s.settle()
	s.wantGot("new again: 5")
}

// An idle time before a command does not count as its wait.
func TestIdleTimeIsNotWaited(t *testing.T) {
	s := newSolo(t, newWork).established()
	s.stamp += 1e6
	s.propose("flight")
	s.propose("new 1")
	s.propose("new 2")
	s.turn()
	s.propose("new 3")
	s.settle()
	if c := s.core.Counters(); c.Shed != 0 {
		t.Errorf("%d shed", c.Shed)
	}
}

// Accepted work can still be queued when new work has filled its share of the store's queues.
func TestNewWorkLeavesCapacityForAcceptedWork(t *testing.T) {
	s := newSolo(t, func(c *Config) {
		newWork(c)
		c.StoreQueueBytes = 4 << 20
	}).established()
	s.propose("flight")
	s.turn()
	const size = 1 << 20
	for range 4 {
		s.propose("new" + strings.Repeat(" ", size))
	}
	s.propose("old" + strings.Repeat(" ", size/2))
	s.settle()
	shed := 0
	for _, got := range s.got {
		if strings.HasSuffix(got, ErrOverloaded.Error()) {
			shed++
			if strings.HasPrefix(got, "old") {
				t.Error("accepted work was refused")
			}
		}
	}
	if shed != 2 { // 3 MiB are not quite enough for three
		t.Errorf("%d of 4 were shed", shed)
	}
}

func TestASingleShardQueuesABurstOfLargeCommands(t *testing.T) {
	s := newSolo(t, newWork).established()
	for range minLaneBytes>>20 + 1 {
		s.propose("new" + strings.Repeat(" ", 1<<20))
	}
	s.settle()
	for i, got := range s.got {
		if strings.HasSuffix(got, ErrOverloaded.Error()) {
			t.Errorf("result %d is a refusal, although the store's queue had capacity", i)
		}
	}
}

func TestShardsDivideTheStoresQueue(t *testing.T) {
	cfg := Config{}.withDefaults()
	for replicas, want := range map[int]int{1: 64 << 20, 2: 32 << 20, 8: 8 << 20, 9: 8 << 20} {
		if got := cfg.laneBytes(replicas); got != want {
			t.Errorf("each of %d replicas may queue %d bytes, want %d", replicas, got, want)
		}
	}
}

// Engine pressure throttles or stops new work until it subsides. Accepted work continues.
func TestPressureHoldsNewWorkBack(t *testing.T) {
	var entries []int
	s := newSolo(t, func(c *Config) {
		newWork(c)
		c.Hooks.Entry = func(commands, _ int) { entries = append(entries, commands) }
	}).established()
	s.core.SetRoom(capacityUnder(100))
	for range 4 {
		s.propose("new" + strings.Repeat(" ", pressedBytes/100*2/3))
	}
	s.propose("old")
	s.settle()
	s.wantGot("old: 1")
	s.core.SetRoom(capacityUnder(100))
	if !s.core.HasWork() {
		t.Error("no turn follows, in which the next question is asked")
	}
	s.settle()
	s.wantGot()
	s.core.SetRoom(capacityUnder(99))
	s.settle()
	if len(s.got) != 2 {
		t.Errorf("%d commands went into the room for one and a half", len(s.got))
	}
	s.core.SetRoom(capacityUnder(0))
	s.settle()
	if len(s.got) != 4 {
		t.Errorf("%d of 4 commands were answered without pressure", len(s.got))
	}
	if want := []int{1, 1, 1, 2}; !slices.Equal(entries, want) {
		t.Errorf("entries have %v commands, must have %v", entries, want)
	}
	if c := s.core.Counters(); c.Shed != 0 {
		t.Errorf("%d shed", c.Shed)
	}
}

func TestOverdraftReducesTheNextCapacity(t *testing.T) {
	s := newSolo(t, newWork).established()
	s.core.SetRoom(1000)
	for range 2 {
		s.propose("new" + strings.Repeat(" ", 2500))
	}
	for quarter, want := range []int{1, 1, 2} {
		if s.settle(); len(s.got) != want {
			t.Errorf("%d commands of 2,500 bytes went into %d rooms of 1,000", len(s.got), quarter+1)
		}
		s.core.SetRoom(1000)
	}
}

func TestUrgentWorkHasAReserve(t *testing.T) {
	s := newSolo(t, func(c *Config) {
		c.UrgentPatience = time.Hour
		c.Patience = func(cmd *storagev1.Command) time.Duration {
			if strings.HasPrefix(cmd.RequestId, "low") {
				return time.Minute
			}
			return time.Hour
		}
	}).established()
	propose := func(name string, size int) { s.propose(name + strings.Repeat(" ", size-len(name))) }
	want := func(when string, names ...string) {
		t.Helper()
		s.settle()
		var got []string
		for _, answer := range s.got {
			got = append(got, strings.Fields(answer)[0])
		}
		if s.got = nil; !slices.Equal(got, names) || s.core.Counters().Shed != 0 {
			t.Fatalf("%s: %v were answered, want %v; %d shed", when, got, names, s.core.Counters().Shed)
		}
	}
	s.core.SetRoom(10_000)
	propose("lowHuge", 100_000)
	want("a room is overdrawn", "lowHuge")

	s.core.SetRoom(10_000)
	propose("lowSmall", 100)
	propose("urgent", 4000)
	want("the less urgent waits", "urgent")

	for _, name := range []string{"a", "b", "c"} {
		propose(name, 4000)
	}
	want("the reserve is overdrawn by 3,000", "a")
	s.core.SetRoom(10_000)
	propose("d", 4000)
	want("the oldest goes first", "b")
	s.core.SetRoom(0)
	want("the engine takes nothing")
	s.core.SetRoom(10_000)
	want("the reserve was overdrawn", "c")
	s.core.SetRoom(10_000)
	want("the next reserve", "d")

	// The overdraft is paid off with the other half of each interval's capacity, however much urgent work arrives.
	for range 20 {
		s.core.SetRoom(10_000)
		propose("more", 5000)
		s.settle()
	}
	if !slices.ContainsFunc(s.got, func(answer string) bool { return strings.HasPrefix(answer, "lowSmall") }) {
		t.Error("the less urgent starves")
	}
}

func TestUrgentWorkIsNotRefusedForWhatWaitsBeforeIt(t *testing.T) {
	s := newSolo(t, func(c *Config) {
		newWork(c)
		c.UrgentPatience = 10 * time.Millisecond
	}).established()
	s.core.SetRoom(0)
	s.propose("new low")
	s.settle()
	s.stamp += 60_000
	s.core.admission.sheddableCapacity = -maxOverdraft
	s.core.SetRoom(10_000)
	s.settle()
	s.propose("new late")
	s.propose("new urgent")
	s.settle()
	s.wantGot("new late: "+ErrOverloaded.Error(), "new urgent: 1")
}

func TestSmallJobsUseCapacityByTheirNumber(t *testing.T) {
	create := &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: make([]*storagev1.CreateJob, 10)}}
	for encoded, want := range map[int]int{500: 10 * bound.LeastJobBytes, 5000: 5000} {
		if got := capacityUsed(shard.Command{Command: create, Encoded: make([]byte, encoded)}); got != want {
			t.Errorf("ten jobs in %d bytes take %d, want %d", encoded, got, want)
		}
	}
}
