package fsm

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// coverage holds the names of the commands that took effect in a test, and of the task kinds, release modes and repair actions
// that they used.
type coverage map[protoreflect.Name]bool

// add notes a command, unless it was refused or all its items were refused or duplicates.
func (c coverage) add(cmd *storagev1.Command, r *result.Result) {
	tookEffect := func(item result.Item) bool { return item.Refusal == nil && !item.Duplicate }
	if r.Refusal != nil || r.Items != nil && !slices.ContainsFunc(r.Items, tookEffect) || cmd.Claim != nil && len(r.Leases) == 0 {
		return
	}
	cmd.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		c[f.Name()] = true
		return true
	})
	note := func(value fmt.Stringer) { c[protoreflect.Name(value.String())] = true }
	if cmd.StepTask != nil && r.Task.DoneCount > 0 && !r.Task.DryRun {
		note(r.Task.Kind)
	}
	if cmd.ReleaseQuarantine != nil && !r.More {
		note(cmd.ReleaseQuarantine.Mode)
	}
	for i, row := range cmd.GetRepair().GetRows() {
		if tookEffect(r.Items[i]) {
			note(row.Action)
		}
	}
}

// requireCommands fails the test for each field of storagev1.Command that is a command of the level and never took effect.
func (c coverage) requireCommands(t *testing.T, level uint32) {
	t.Helper()
	fields := (&storagev1.Command{}).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if f := fields.Get(i); f.Message() != nil && !c[f.Name()] && (level == bound.MaxLevel || knowsCommand(level, f)) {
			t.Errorf("the command %s was never issued and accepted at level %d", f.Name(), level)
		}
	}
}

// knowsCommand reports whether a command exists at a level. A shard must refuse a later level's command as an empty one, because
// that is what a replica with an older binary sees.
func knowsCommand(level uint32, f protoreflect.FieldDescriptor) bool {
	cmd := &storagev1.Command{}
	cmd.ProtoReflect().Mutable(f)
	results := newFollower().apply(&storagev1.Entry{Term: 1, StampMs: epochMS, Commands: []*storagev1.Command{
		{LeaderStart: &storagev1.LeaderStart{Term: 1}}, raiseTo(level), {}, cmd,
	}})
	return !reflect.DeepEqual(results[2].Refusal, results[3].Refusal)
}

// requireValues fails the test for each value of the enums, other than zero, that never took effect.
func (c coverage) requireValues(t *testing.T, enums ...protoreflect.Enum) {
	t.Helper()
	for _, enum := range enums {
		values := enum.Descriptor().Values()
		for i := 1; i < values.Len(); i++ {
			if name := values.Get(i).Name(); !c[name] {
				t.Errorf("%s never took effect", name)
			}
		}
	}
}

// addWorkflows notes the situations that the sequences and runs of a shard are in, and those that they are not in.
func (c coverage) addWorkflows(s *memState) {
	note := func(name protoreflect.Name, isSeen bool) { c[name] = c[name] || isSeen }
	note("a stalled sequence", rows.ReadMeta(s).StalledSequences > 0)
	rows.ScanKind(s, keys.KindSequence, func(key, _ []byte) bool {
		m := rows.Get[storagev1.SequenceMember](s, key)
		note("a deferred wake of a sequence", m.WakeMs != 0)
		note("a job that rejoined its sequence", m.Position != m.Incarnation)
		return true
	})
	rows.ScanKind(s, keys.KindRun, func(key, _ []byte) bool {
		run := rows.Get[storagev1.Run](s, key)
		note("a deferred wake of a run", run.WakeMs != 0)
		note("a stopped run with live items", run.Stopped && rows.HasLiveItems(run))
		for _, p := range run.Steps {
			note("a fan-out over an array", p.Succeeded > 1 && p.Offset > 0)
			note("a fan-out over integers", p.Succeeded > 1 && p.Offset == 0)
			note("a step with invalid input", p.State == storagev1.StepState_STEP_STATE_FAILED && p.Failed == 0)
			note("a step that succeeded after a requeue", p.Generation > 0 && p.Succeeded > 0)
		}
		return true
	})
}

// addJournals notes the kinds of journal entries that a shard has.
func (c coverage) addJournals(s *memState) {
	rows.ScanPrefix(s, keys.JournalAt(nil), func(key, _ []byte) bool {
		if _, index, _ := keys.ParseJournal(key); len(index) < len(key) {
			c[protoreflect.Name(rows.Get[storagev1.JournalEntry](s, key).Kind.String())] = true
		}
		return true
	})
}

// requireWorkflows fails the test for each situation that addWorkflows has looked for in vain.
func (c coverage) requireWorkflows(t *testing.T) {
	t.Helper()
	for name, isSeen := range c {
		if !isSeen {
			t.Errorf("the logs never had %s", name)
		}
	}
}
