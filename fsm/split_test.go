package fsm

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/partition"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func firstSplit() *storagev1.Split { return splitInto(1, 2, keys.Slots/2) }

func (sc *script) expectCode(want result.Code, c *storagev1.Command) {
	sc.t.Helper()
	if got := sc.apply(c)[0].Refusal; codeOf(got) != want {
		sc.t.Fatalf("%v: refusal %+v, want code %d", c, got, want)
	}
}

// splitInHalf seals the shard, and returns its running children.
func (sc *script) splitInHalf() (children []*recorder) {
	sc.t.Helper()
	sc.expectCode(result.OK, beginSplit(firstSplit()))
	sc.expectCode(result.OK, sealSplit(firstSplit()))
	heir, other := childrenOf(sc.t, sc.s)
	for i, s := range []*memState{heir, other} {
		r := &recorder{s: s, m: Open(uint32(2+i), s), now: sc.now, term: sc.term, log: slices.Clone(sc.log), lease: map[uint64]string{}}
		r.entry(r.leader())
		children = append(children, r)
	}
	return children
}

// newReadyShard returns a shard with ten jobs, each of which has a ready execution.
func newReadyShard(t *testing.T, schedule string) backlogShard {
	b := newBacklogShard(t)
	for i := range 10 {
		b.do("create id=j%d %s", i, schedule)
	}
	b.do("advance now=1m")
	if ready := b.m.Meta().Ready; ready != 10 {
		t.Fatalf("%d executions are ready", ready)
	}
	return b
}

func TestMalformedSplitsAreRefused(t *testing.T) {
	sc := newScript(t)
	for _, s := range []*storagev1.Split{
		nil, splitInto(2, 3, 1), splitInto(1, 2, 0), splitInto(1, 2, keys.Slots),
		{Parent: 1, Heir: 1, Other: 3, Pivot: 1, MapVersion: 2},
		{Parent: 1, Heir: 2, Other: 2, Pivot: 1, MapVersion: 2},
		{Parent: 1, Heir: 2, Other: 3, Pivot: 1, MapVersion: 1},
	} {
		for _, c := range []*storagev1.Command{beginSplit(s), cancelSplit(s), sealSplit(s)} {
			sc.expectCode(result.InvalidArgument, c)
		}
	}
	newScriptAt(t, bound.SplitLevel-1).expectCode(result.InvalidArgument, beginSplit(firstSplit()))
	newScript(t).expectCode(result.OK, beginSplit(splitInto(1, 2, 1)))
	newScript(t).expectCode(result.OK, beginSplit(splitInto(1, 2, keys.Slots-1)))
}

func TestLateSplitCommandsChangeNothing(t *testing.T) {
	sc, first, second, third := newScript(t), firstSplit(), splitInto(1, 4, 7), splitInto(1, 6, 7)
	for i, step := range []struct {
		cmd     *storagev1.Command
		want    result.Code
		changes bool
	}{
		{sealSplit(first), result.FailedPrecondition, false},
		{cancelSplit(first), result.OK, false},
		{beginSplit(first), result.FailedPrecondition, false},
		{beginSplit(second), result.OK, true},
		{beginSplit(second), result.OK, false},
		{beginSplit(third), result.FailedPrecondition, false},
		{cancelSplit(second), result.OK, true},
		{beginSplit(third), result.OK, true},
		{cancelSplit(second), result.OK, false},
		{sealSplit(second), result.FailedPrecondition, false},
		{sealSplit(third), result.OK, true},
		{sealSplit(third), result.OK, false},
		{beginSplit(third), result.OK, false},
		{cancelSplit(third), result.Sealed, false},
		{sealSplit(second), result.Sealed, false},
	} {
		before := fmt.Sprint(sc.m.Meta().Split, sc.m.Meta().Seal)
		sc.expectCode(step.want, step.cmd)
		if after := fmt.Sprint(sc.m.Meta().Split, sc.m.Meta().Seal); (after != before) != step.changes {
			t.Fatalf("step %d: the split went from %s to %s", i, before, after)
		}
	}
}

func TestASealMustBeAloneInItsEntry(t *testing.T) {
	sc := newScript(t)
	results := sc.apply(beginSplit(firstSplit()), sealSplit(firstSplit()))
	if codeOf(results[1].Refusal) != result.InvalidArgument || rows.SealOf(sc.s) != nil || CommandRows(sealSplit(firstSplit())) != bound.MaxBatch {
		t.Fatalf("refusal %+v, meta %v", results[1].Refusal, sc.m.Meta())
	}
}

func TestASealedShardRefusesCommandsAndKeepsItsChildren(t *testing.T) {
	r := recordLog(1, 150)
	r.seal()
	s, sealed := rows.SealOf(r.s), r.s.hash()
	heir, other := childrenOf(t, r.s)
	r.now += 1000
	r.m = Open(1, r.s)
	for range 100 {
		cmd := r.command()
		results, effects := r.m.Apply(r.s, 1000, &storagev1.Entry{Term: r.term, StampMs: r.now, Commands: []*storagev1.Command{cmd}})
		if got := results[0]; cmd.BeginSplit == nil && (!reflect.DeepEqual(got, result.Result{Refusal: partition.SealedRefusal(s)}) || got.Refusal.Version != s.MapVersion) {
			t.Fatalf("%v: result %+v", cmd, got)
		}
		if !reflect.DeepEqual(effects, result.Effects{}) {
			t.Fatalf("%v: effects %+v", cmd, effects)
		}
	}
	if r.s.hash() != sealed {
		t.Fatal("the rows changed")
	}
	r.entry(r.leader())
	if h, o := childrenOf(t, r.s); rows.ReadMeta(r.s).LeaderTerm != r.term || h.hash() != heir.hash() || o.hash() != other.hash() {
		t.Fatal("a new leader was refused, or changed the children")
	}
}

// The test fails for a new field of Meta until it is decided what each child gets.
func TestSplitDividesEveryFieldOfTheMetaRow(t *testing.T) {
	parent := &storagev1.Meta{
		Split: firstSplit(), Seal: &storagev1.Seal{Term: 9, AtMs: 9}, Released: &storagev1.Quarantine{UntilMs: 5, Executions: 5},
		LeaderStore: "s", ZoneVersion: "a", ZoneTarget: "b", SkippedBy: []uint64{1}, Deferral: &storagev1.Deferral{ClockMs: 7},
		RecurringIndexed: true, RecurringIndexCursor: keys.Job("t", "a"), ReadyReorderCursor: []byte{keys.KindReady}, FiguresCursor: []byte("a"),
	}
	fields := parent.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if f := fields.Get(i); f.Message() == nil && !parent.ProtoReflect().Has(f) {
			number := reflect.ValueOf(100 + i).Convert(reflect.TypeOf(f.Default().Interface()))
			parent.ProtoReflect().Set(f, protoreflect.ValueOf(number.Interface()))
		}
	}
	s := newMemState()
	s.Set(keys.Meta(), rows.MustEncode(parent.MarshalVT()))
	heirRows, otherRows := partition.SplitViews(s)
	heir, other := rows.ReadMeta(heirRows), rows.ReadMeta(otherRows)

	born := &storagev1.Meta{LeaderTerm: 9, LeaderSinceMs: 9, Birth: parent.Split}
	forked := &storagev1.Meta{
		EventLog: 3, EventForkOffset: parent.EventOffset, ForkFencing: parent.Fencing, Released: &storagev1.Quarantine{UntilMs: 5},
	}
	for i := range fields.Len() {
		f := fields.Get(i)
		name := string(f.Name())
		isIn := func(names string) bool { return slices.Contains(strings.Fields(names), name) }
		wantHeir, wantOther := parent, parent
		switch {
		case isIn("level fencing incarnation history repairs clock_ms low_water_ms deferral zone_version zone_target purged_to_ms expired_to_ms"),
			isIn("recurring_indexed recurring_index_cursor settings_floor settings_forgotten_ms ready_reorder_cursor downtime_ms"):
		case isIn("leader_term leader_since_ms leader_store split seal cancelled_heir birth quarantine"):
			wantHeir, wantOther = born, born
		case isIn("skipped_by fork_fencing released"), strings.HasPrefix(name, "event_"), strings.HasSuffix(name, "_total"),
			strings.HasPrefix(name, "figures_"), rows.GaugeNamed(parent, name) != nil:
			wantOther = forked
		default:
			t.Errorf("the test does not know how to divide %s", name)
		}
		if !heir.ProtoReflect().Get(f).Equal(wantHeir.ProtoReflect().Get(f)) || !other.ProtoReflect().Get(f).Equal(wantOther.ProtoReflect().Get(f)) {
			t.Errorf("%s is wrong in %v or %v", name, heir, other)
		}
	}
}

func TestLeasesOfOneClaimExpireInBothChildren(t *testing.T) {
	b := newReadyShard(t, "at=1m")
	b.do("claim lease=10s max=10")
	var sum Totals
	for i, r := range b.splitInHalf() {
		leased := r.m.Meta().Leased
		r.now += 10_000
		r.entry(&storagev1.Command{Advance: &storagev1.Advance{}})
		checkInvariants(t, r.s)
		if meta := r.m.Meta(); leased == 0 || meta.Leased != 0 || meta.EventLog != []uint32{1, 3}[i] {
			t.Fatalf("child %d had %d leases, and now has %v", i, leased, meta)
		}
		sum.AddGrowth(Totals{}, r.m.Totals())
	}
	if sum.Claimed != 10 || sum.Lost != 10 {
		t.Fatalf("the children's totals are %+v", sum)
	}
}

// finishTaskIn completes the task "task" in all shards, and returns its count and the number of ready executions.
func finishTaskIn(t *testing.T, shards []*recorder) (done, ready uint64) {
	for _, r := range shards {
		for !rows.ReadTask(r.s, "task").Finished {
			r.entry(&storagev1.Command{StepTask: &storagev1.StepTask{Id: "task", Limit: 2}})
		}
		checkInvariants(t, r.s)
		done, ready = done+rows.ReadTask(r.s, "task").DoneCount, ready+r.m.Meta().Ready
	}
	return done, ready
}

func TestFilterTasksFinishExactlyWhereverTheirShardIsDivided(t *testing.T) {
	for _, kind := range []storagev1.TaskKind{cancelKind, deleteKind} {
		for visited := uint32(1); visited <= 21; visited++ {
			b := newReadyShard(t, "every=1m")
			b.start(&storagev1.StartTask{Kind: kind})
			b.apply(&storagev1.Command{StepTask: &storagev1.StepTask{Id: "task", Limit: visited}})
			backup := newTestCluster(1, 1)
			backup.shards[0].s, backup.shards[0].now = b.s.clone(), b.now
			for how, shards := range map[string][]*recorder{"split": b.splitInHalf(), "restore": backup.restore(t, 2).shards} {
				if done, ready := finishTaskIn(t, shards); done != 10 || ready != 0 {
					t.Errorf("%v, %s after %d rows: the task counted %d and left %d ready", kind, how, visited, done, ready)
				}
			}
		}
	}
}

func TestADryRunOmitsExecutionsThatEndAfterASplit(t *testing.T) {
	b := newReadyShard(t, "at=1m")
	b.start(&storagev1.StartTask{Kind: cancelKind, DryRun: true})
	b.apply(&storagev1.Command{StepTask: &storagev1.StepTask{Id: "task", Limit: 10}})
	children := b.splitInHalf()
	key, _ := rows.First(children[1].s, []byte{keys.KindReady}, []byte{keys.KindReady + 1})
	children[1].entry(&storagev1.Command{CancelExecution: &storagev1.CancelExecution{ExecutionId: keys.MustIdentity(key).String(), Hint: key}})
	if done, ready := finishTaskIn(t, children); done != 9 || ready != 9 {
		t.Fatalf("the dry run counted %d of %d executions", done, ready)
	}
}

func TestLargePayloadsSurviveASplitDuringABulkCancellation(t *testing.T) {
	b, halves := newReadyShard(t, "at=1m"), &testCluster{slots: evenSlots(2), shards: []*recorder{{}, {}}}
	payload := func(i int) []byte { return bytes.Repeat([]byte{byte(i), 1, 2, 3}, 1<<20) }
	for i := range 2 {
		b.apply(createCommand(&storagev1.CreateJob{
			Tenant: "t", JobId: halves.jobIn(i, "large"), Hash: []byte{1}, Schedule: &storagev1.Schedule{DelayMs: 1000},
			Template: &storagev1.Template{Queue: "q", Payload: payload(i)},
		}))
	}
	b.start(&storagev1.StartTask{Kind: cancelKind, Filter: &storagev1.Filter{IdPrefix: "j"}})
	b.apply(&storagev1.Command{StepTask: &storagev1.StepTask{Id: "task", Limit: 5}})
	children := b.splitInHalf()
	if done, _ := finishTaskIn(t, children); done != 10 {
		t.Errorf("the task counted %d executions", done)
	}
	for i, r := range children {
		if job, _ := query.GetJob(r.s, "t", halves.jobIn(i, "large")); !bytes.Equal(job.Payload, payload(i)) {
			t.Errorf("child %d has another payload, of %d bytes", i, len(job.Payload))
		}
	}
}

func TestACopyStepStaysWithinItsLimits(t *testing.T) {
	parent := newMemState()
	for i := range 5 {
		parent.Set(keys.Event(uint64(i)), []byte{1}) // ten bytes with its key
	}
	for _, tc := range []struct{ maxRows, maxBytes, want int }{{4, 100, 4}, {5, 100, 5}, {9, 30, 3}, {9, 29, 2}, {9, 9, 1}, {0, 0, 1}} {
		c := copier{partition.NewSplitCopy(firstSplit()), newMemState(), newMemState()}
		c.copy.Step(parent, c.children(), tc.maxRows, tc.maxBytes)
		if n, size := c.copy.Copied(); int(n) != tc.want || size != 10*n || len(c.heir.keys) != tc.want || c.isDone() != (tc.want == 5) {
			t.Errorf("%+v: copied %d rows of %d bytes, done: %t", tc, n, size, c.isDone())
		}
	}
}

func TestVerificationRejectsABadCopy(t *testing.T) {
	for _, tc := range []struct {
		name, want string
		damage     func(c *copier, parent *memState)
	}{
		{"missing row", "copy for shard 2", func(c *copier, _ *memState) { c.heir.Delete([]byte(c.heir.keys[0])) }},
		{"changed row", "copy for shard 3", func(c *copier, _ *memState) { c.other.values[c.other.keys[0]][1]++ }},
		{"extra row", "copy for shard 3", func(c *copier, _ *memState) { c.other.Set(keys.Event(0), nil) }},
		{"unfinished", "not complete", func(c *copier, _ *memState) { c.copy = partition.NewSplitCopy(firstSplit()) }},
		{"another split", "not running", func(c *copier, _ *memState) { c.copy = partition.NewSplitCopy(splitInto(1, 4, 1)) }},
		{"damaged parent", "would be inconsistent", func(c *copier, parent *memState) {
			for kind := keys.StateStart[0]; kind < keys.StateEnd[0]; kind++ {
				if kind != keys.KindMeta {
					c.mirror(parent).Set([]byte{kind}, []byte{0xff})
				}
			}
		}},
	} {
		b, c := newReadyShard(t, "at=1m"), &copier{}
		b.expectCode(result.OK, beginSplit(firstSplit()))
		c.step(t, b.s, 1000)
		tc.damage(c, b.s)
		if _, err := c.copy.Verify(b.s, c.heir, c.other); !strings.Contains(fmt.Sprint(err), tc.want) {
			t.Errorf("%s: error %v, want %q", tc.name, err, tc.want)
		}
	}
}

func TestTruncatedCopyProgressIsAnError(t *testing.T) {
	encoded := partition.NewSplitCopy(firstSplit()).Encode()
	for n := range encoded {
		if _, err := partition.DecodeSplitCopy(encoded[:n]); err == nil {
			t.Errorf("%d of %d bytes were accepted", n, len(encoded))
		}
	}
}

func TestARescueCancelsASplitUnlessItHasSealed(t *testing.T) {
	b := newReadyShard(t, "at=1m")
	b.expectCode(result.OK, beginSplit(firstSplit()))
	BeginHistory(b.s, 1000)
	if meta := rows.ReadMeta(b.s); meta.Split != nil || meta.CancelledHeir != 2 {
		t.Errorf("the split can continue: %v", meta)
	}

	b = newReadyShard(t, "at=1m")
	b.splitInHalf()
	BeginHistory(b.s, 1000)
	if heir, other := childrenOf(t, b.s); rows.ReadMeta(heir).Fencing != 1000 || rows.ReadMeta(other).Fencing != 1000 {
		t.Error("the children do not continue the rescued shard's numbers")
	}
}

func TestARestoreForgetsSplitsAndItsQuarantineRefusesThem(t *testing.T) {
	b := newReadyShard(t, "at=1m")
	want := restoredRows(t, b.s, b.now).hash()
	b.expectCode(result.OK, beginSplit(firstSplit()))
	running := b.s.clone()
	merged, err := (&testCluster{slots: evenSlots(2), shards: b.splitInHalf()}).partition(1, uint64(b.now)*1000)
	if err != nil {
		t.Fatal(err)
	}
	for name, s := range map[string]*memState{"running": restoredRows(t, running, b.now), "sealed": restoredRows(t, b.s, b.now), "split": merged[0]} {
		if s.hash() != want {
			t.Errorf("%s: the restored rows differ from those of the unsplit shard: %v", name, rows.ReadMeta(s))
		}
	}
	b.s, b.m = merged[0], Open(1, merged[0])
	b.expectCode(result.OK, &storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1}})
	b.expectCode(result.FailedPrecondition, beginSplit(firstSplit()))
	b.expectCode(result.OK, cancelSplit(firstSplit()))
}

func TestASequenceThatResumesDuringASplitIsNotCountedAsStalled(t *testing.T) {
	r := newOrderingShard(t)
	r.createJob("{s}a", &storagev1.Schedule{}, func(c *storagev1.CreateJob) { c.Template.Sequence = &storagev1.Sequence{Key: "k"} })
	r.report(r.expectLeases("{s}a")[0], "failed", 0)
	r.entry(beginSplit(splitInto(1, 2, 1)))
	r.requeueByID(r.executionOf("{s}a"))
	f := newFollower()
	for _, step := range r.steps() {
		f.apply(f.prepare(step))
		f.copier.step(t, f.memState, bound.MaxBatch)
	}
	f.copier.verify(t, f.memState)
}
