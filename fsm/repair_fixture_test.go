package fsm

import (
	"slices"
	"sync"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// repairShard is a shard that runs random commands between repairs.
type repairShard struct{ *recorder }

func newRepairShard(seed uint64, entries int) repairShard {
	sh := repairShard{newRecorder(seed, bound.MaxLevel)}
	sh.traffic(entries)
	return sh
}

// commonShards is how many of the healthy shards are searched for further cases of a damage once one has been found.
const commonShards = 12

// healthyShards are built on demand and never modified; tests work on copies. Every third has been raised from level 1. There are
// enough that every planting finds something to damage.
var healthyShards = func() (shards []func() repairShard) {
	for seed := uint64(1); seed <= 300; seed++ {
		shards = append(shards, sync.OnceValue(func() repairShard {
			if seed%3 != 0 {
				return newRepairShard(seed, 150)
			}
			sh := repairShard{newRecorder(seed, 1)}
			sh.traffic(150)
			sh.do(raiseTo(bound.MaxLevel))
			return sh
		}))
	}
	return shards
}()

// damagedShards returns copies of up to n healthy shards in which plant finds something to damage.
func damagedShards(t *testing.T, n int, plant func(*memState) bool) (shards []repairShard) {
	t.Helper()
	for i, build := range healthyShards {
		if i >= commonShards && len(shards) > 0 {
			break
		}
		healthy := build()
		s := healthy.s.clone()
		if !plant(s) || len(violationsOf(s)) == 0 {
			continue
		}
		if shards = append(shards, healthy.reopened(uint64(i), s)); len(shards) == n {
			break
		}
	}
	if len(shards) == 0 {
		t.Fatal("no random log leaves anything to damage")
	}
	return shards
}

// reopened returns a shard that continues sh's log on the rows s, as after a restart.
func (sh repairShard) reopened(seed uint64, s *memState) repairShard {
	r := newRecorder(seed, bound.MaxLevel)
	r.s, r.m, r.now, r.term, r.n, r.log = s, Open(1, s), sh.now, sh.term, sh.n, slices.Clone(sh.log)
	return repairShard{r}
}

func (sh repairShard) traffic(entries int) {
	sh.play(entries)
	if count := permits.UsageBefore(sh.s, func() bool { return true }); count != nil {
		sh.do(&storagev1.Command{CountUsage: count})
	}
}

func (sh repairShard) do(c *storagev1.Command) result.Result {
	result, _ := sh.doWithEffects(c)
	return result
}

func (sh repairShard) doWithEffects(c *storagev1.Command) (result.Result, result.Effects) {
	e := &storagev1.Entry{Term: sh.term, StampMs: sh.now, Commands: []*storagev1.Command{c}}
	sh.log = append(sh.log, e)
	results, effects := sh.m.Apply(sh.s, uint64(len(sh.log)), e)
	return results[0], effects
}

// commandsFor returns the commands that a node proposes for a diagnosis.
func commandsFor(d *storagev1.Diagnosis) (commands []*storagev1.Command) {
	for rows := range slices.Chunk(d.Rows, bound.MaxRepairRows) {
		commands = append(commands, &storagev1.Command{Repair: &storagev1.Repair{Rows: rows}})
	}
	if len(commands) == 0 && d.Recount != nil {
		commands = append(commands, &storagev1.Command{Repair: &storagev1.Repair{Recount: d.Recount}})
	}
	return commands
}

// repair diagnoses and repairs until nothing repairable is left. It returns the last diagnosis and all commands.
func (sh repairShard) repair(t *testing.T) (last *storagev1.Diagnosis, applied []*storagev1.Command) {
	t.Helper()
	for range 6 {
		last = check.Diagnose(sh.s)
		commands := commandsFor(last)
		if len(commands) == 0 {
			return last, applied
		}
		for _, c := range commands {
			if r := sh.do(c); r.Refusal != nil {
				t.Fatalf("%v was refused: %v", c, r.Refusal)
			}
		}
		applied = append(applied, commands...)
	}
	t.Fatalf("the repair does not end: %v", last)
	return nil, nil
}

func violationsOf(s *memState) (found []check.Violation) {
	check.Shard(uncounted{s}, func(v check.Violation) { found = append(found, v) })
	return found
}

// rowsWhere returns the rows that keep selects.
func rowsWhere(s *memState, keep func(key, value []byte) bool) map[string]string {
	rows := map[string]string{}
	for key, value := range s.values {
		if keep([]byte(key), value) {
			rows[key] = string(value)
		}
	}
	return rows
}

// isAuthoritative selects the rows that cannot be derived. A retry's timer is left out, because a repair may move it.
func isAuthoritative(key, _ []byte) bool {
	switch key[0] {
	case keys.KindJob, keys.KindPhase, keys.KindBlob, keys.KindReady, keys.KindLeased, keys.KindHeld, keys.KindDead, keys.KindEnded, keys.KindIdempotency, keys.KindSettings, keys.KindAudit, keys.KindStep:
		return true
	default:
		return key[0] == keys.KindTimer && keys.TimerKindOf(key) == keys.TimerOneShot
	}
}

func isNotMeta(key, _ []byte) bool { return key[0] != keys.KindMeta }

// everywhere repeats a damage until nothing is left to damage.
func everywhere(plant func(*memState) bool) func(*memState) bool {
	return func(s *memState) (planted bool) {
		for plant(s) {
			planted = true
		}
		return planted
	}
}
