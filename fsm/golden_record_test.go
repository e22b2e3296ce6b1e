package fsm

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// recordGoldenLogs writes the golden logs of MaxLevel, and fails unless they use everything that the level has.
func recordGoldenLogs(t *testing.T) {
	if _, err := os.Stat(goldenPath(fmt.Sprintf("level%d-repair.hash", bound.MaxLevel))); err == nil || bound.MaxLevel <= releasedLevel {
		t.Fatalf("level %d is already recorded, and the logs of a released level must never change", bound.MaxLevel)
	}
	logs := map[string]*recorder{"upgrade": newRecorder(1, 1), "repair": recordRepairs(t), "durable": recordDurableSteps(t)}
	logs["stranded"] = recordStrandedJobs(t)
	logs["upgrade"].history(t, asDeadLetters, 300)
	logs["upgrade"].expireEverything()
	logs["upgrade"].seal()
	for name, mode := range map[string]storagev1.ReleaseMode{"dead-letters": asDeadLetters, "skip": asSkip, "run": asRun} {
		r := newRecorder(10+uint64(mode), bound.MaxLevel)
		r.history(t, mode, 200)
		for range 4 {
			r.restoreAndRelease(t, mode)
			r.play(80)
		}
		logs["restore-"+name] = r
	}
	used := coverage{}
	for name, r := range logs {
		path, steps := goldenPath(fmt.Sprintf("level%d-%s", bound.MaxLevel, name)), r.steps()
		var log bytes.Buffer
		w := gzip.NewWriter(&log)
		if err := errors.Join(
			json.NewEncoder(w).Encode(steps), w.Close(), os.WriteFile(path+goldenSuffix, log.Bytes(), 0o644),
			os.WriteFile(path+".hash", []byte(strings.Join(slices.Collect(checkpoints(steps, bound.MaxLevel, used)), "")), 0o644),
		); err != nil {
			t.Fatal(err)
		}
	}
	used.requireCommands(t, bound.MaxLevel)
	used.requireValues(t, storagev1.TaskKind(0), storagev1.ReleaseMode(0), storagev1.RowAction(0))
}

// recordDurableSteps has durable steps throughout, so that journals meet every incident and finally expire.
// The other logs have them only at their end.
func recordDurableSteps(t *testing.T) *recorder {
	r := newRecorder(3, bound.MaxLevel)
	r.hasJournals = true
	r.history(t, asDeadLetters, 200)
	used := coverage{}
	used.addJournals(r.s)
	used.requireValues(t, storagev1.JournalKind(0))
	r.deleteAndExpireAll()
	return r
}

// recordStrandedJobs repairs jobs that still wait for a pause that has ended, which random traffic seldom leaves behind.
func recordStrandedJobs(t *testing.T) *recorder {
	sh := recurringShard(3)
	sh.do(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Paused: true}})
	sh.now += 2 * bound.HourMS
	sh.do(&storagev1.Command{Advance: &storagev1.Advance{}})
	sh.damage(metaChanged(func(m *storagev1.Meta) { m.Parked = 0 }))
	sh.do(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 2}})
	sh.resolve(t)
	sh.play(60)
	return sh.recorder
}

func isJournalIndex(key, _ []byte) bool {
	_, index, ok := keys.ParseJournal(key)
	return ok && len(index) == len(key)
}

// expireEverything runs housekeeping after the longest retention, which is that of audit records.
func (r *recorder) expireEverything() {
	r.now += bound.AuditKeptMS + bound.DayMS
	for range 20 {
		r.entry(&storagev1.Command{Housekeep: &storagev1.Housekeep{EventsMaxAgeMs: bound.DayMS}})
	}
}

// recordRepairs applies each kind of damage as soon as the traffic has produced a row for it, repairs it and follows the advice.
// Some damage needs a backup, so the log continues from the healthy rows each time.
func recordRepairs(t *testing.T) *recorder {
	sh := newRepairShard(2, 0)
	left := []func(*memState) bool{without(keys.KindJob, func(key, value []byte) bool {
		_, j := rows.PeekJob(key, value)
		return !series.IsOneShot(j) && j.NextMs != 0
	}), without(keys.KindExtended, isJournalIndex), without(keys.KindExpiry, expiryOf(keys.ExpireJournal))}
	for _, d := range derivedDamages {
		left = append(left, d.plant)
	}
	for _, p := range plantings {
		left = append(left, p.plant)
	}
	sh.hasJournals = true
	sh.play(100)
	for range 40 {
		left = slices.DeleteFunc(left, func(plant func(*memState) bool) bool {
			healthy := sh.s
			if !sh.damage(plant) {
				return false
			}
			sh.resolve(t)
			sh.replaceRows(healthy)
			return true
		})
		sh.play(15)
	}
	return sh.recorder
}
