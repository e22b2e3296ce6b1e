package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// planting spoils one thing in a shard's rows; it is false if there is nothing to spoil.
type planting struct {
	name, rule string
	plant      func(s *memState) bool
}

// firstRow calls fn with a copy of the first row of a kind that fn takes, and says whether there was one.
func firstRow(s *memState, kind byte, fn func(key, value []byte) bool) bool {
	for _, k := range s.keys {
		if k[0] == kind && fn([]byte(k), bytes.Clone(s.values[k])) {
			return true
		}
	}
	return false
}

// without removes the first row of a kind that is meant.
func without(kind byte, meant func(key, value []byte) bool) func(*memState) bool {
	return func(s *memState) bool {
		return firstRow(s, kind, func(key, value []byte) bool {
			if !meant(key, value) {
				return false
			}
			s.Delete(key)
			return true
		})
	}
}

func anyRow(_, _ []byte) bool { return true }

func timerOf(kind keys.TimerKind) func(key, _ []byte) bool {
	return func(key, _ []byte) bool {
		t, _ := keys.ParseTimer(key)
		return t.Kind == kind
	}
}

func expiryOf(what byte) func(key, _ []byte) bool {
	return func(key, _ []byte) bool { return key[9] == what }
}

// changed changes a row's message.
func changed[T any, M interface {
	*T
	UnmarshalVT([]byte) error
	MarshalVT() ([]byte, error)
}](kind byte, change func(M) bool) func(*memState) bool {
	return func(s *memState) bool {
		return firstRow(s, kind, func(key, value []byte) bool {
			m := M(new(T))
			if m.UnmarshalVT(value) != nil || !change(m) {
				return false
			}
			s.Set(key, rows.MustEncode(m.MarshalVT()))
			return true
		})
	}
}

// jobChanged changes a whole job, in whichever row it is stored.
func jobChanged(change func(*storagev1.Job) bool) func(*memState) bool {
	unlessHead := func(j *storagev1.Job) bool { return j.PhaseMs == 0 && change(j) }
	return func(s *memState) bool {
		return changed(keys.KindPhase, change)(s) || changed(keys.KindJob, unlessHead)(s)
	}
}

func metaChanged(change func(*storagev1.Meta)) func(*memState) bool {
	return changed(keys.KindMeta, func(m *storagev1.Meta) bool { change(m); return true })
}

func added(key, value []byte) func(*memState) bool {
	return func(s *memState) bool { s.Set(bytes.Clone(key), bytes.Clone(value)); return true }
}

// timerMoved moves the first timer of a kind by a minute.
func timerMoved(kind keys.TimerKind) func(*memState) bool {
	return func(s *memState) bool {
		return firstRow(s, keys.KindTimer, func(key, value []byte) bool {
			t, _ := keys.ParseTimer(key)
			if t.Kind != kind {
				return false
			}
			s.Delete(key)
			s.Set(append(keys.TimerStart(t.AtMS+bound.MinuteMS), key[9:]...), value)
			return true
		})
	}
}

// again puts an execution that stands elsewhere among the ended ones, too.
func again(kind byte) func(*memState) bool {
	return func(s *memState) bool {
		return firstRow(s, kind, func(key, _ []byte) bool {
			e := rows.ExecutionAt(s, key)
			if e == nil || rows.IsStep(e) || e.State == storagev1.ExecutionState_EXECUTION_STATE_WAITING {
				return false
			}
			e.State = storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED
			id := keys.IdentityOf(e)
			s.Set(keys.Ended(1<<30, &id, keys.KindChar(e.Kind)), rows.EncodeNamed(e))
			return true
		})
	}
}

var plantings = []planting{
	{"a job too many", check.RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Jobs++ })},
	{"one waits less", check.RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Waiting-- })},
	{"one ready more", check.RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Ready++ })},
	{"one leased more", check.RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Leased++ })},
	{"one retrying more", check.RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Retrying++ })},
	{"one held more", check.RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Held++ })},
	{"one dead more", check.RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Dead++ })},
	{"fencing numbers given twice", check.RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Fencing = 1 })},
	{"incarnations given twice", check.RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Incarnation = 0 })},
	{"a timer is passed over", check.RuleTimer, metaChanged(func(m *storagev1.Meta) { m.LowWaterMs = bound.MaxInstantMS })},
	{"an event too few", check.RuleEvents, metaChanged(func(m *storagev1.Meta) { m.EventOffset++ })},
	{"an event that was trimmed", check.RuleEvents, metaChanged(func(m *storagev1.Meta) { m.EventTrimmed++ })},
	{"an event is gone", check.RuleEvents, without(keys.KindEvent, func(key, _ []byte) bool { return key[8]%2 == 1 })},
	{"events out of order", check.RuleEvents, changed(keys.KindEvent, func(r *storagev1.EventRecord) bool { r.Index += 1 << 40; return true })},

	{"a one-shot without its timer", check.RuleOccurrence, without(keys.KindTimer, timerOf(keys.TimerOneShot))},
	{"a one-shot at another time", check.RuleTimer, timerMoved(keys.TimerOneShot)},
	{"a recurring job without its timer", check.RuleTimer, without(keys.KindTimer, timerOf(keys.TimerRecurring))},
	{"a recurring job at another time", check.RuleTimer, timerMoved(keys.TimerRecurring)},
	{"a cron job without its wait for a horizon", check.RuleTimer, without(keys.KindTimer, timerOf(keys.TimerExpand))},
	{"a cron job's wait at another time", check.RuleTimer, timerMoved(keys.TimerExpand)},
	{"an execution in the way that its job does not know of", check.RuleOccurrence, jobChanged(func(j *storagev1.Job) bool {
		known := len(j.LiveMs) > 0
		j.LiveMs = nil
		return known
	})},
	{"an execution in the way that is not there", check.RuleOccurrence, jobChanged(func(j *storagev1.Job) bool {
		j.LiveMs = append(j.LiveMs, 1)
		return j.State == storagev1.JobState_JOB_STATE_ACTIVE && j.Horizon != nil
	})},
	{"a horizon out of order", check.RuleRow, jobChanged(func(j *storagev1.Job) bool {
		next := j.Horizon.GetNextMs()
		slices.Reverse(next)
		return len(next) > 1
	})},
	{"a horizon by older zone data than is promised", check.RuleOccurrence, func(s *memState) bool {
		older, _ := query.OlderHorizons(s, "9999z", keys.FirstJob(), 1, len(s.keys))
		return len(older) > 0 && changed(keys.KindMeta, func(m *storagev1.Meta) bool {
			m.ZoneVersion = "9999z"
			return true
		})(s)
	}},
	{"a retry without its timer", check.RuleTimer, without(keys.KindTimer, timerOf(keys.TimerRetry))},
	{"a retry at another time", check.RuleTimer, timerMoved(keys.TimerRetry)},
	{"a retry that is not indexed", check.RuleTimer, without(keys.KindRetrying, anyRow)},
	{"a start deadline without its timer", check.RuleTimer, func(s *memState) bool {
		return firstRow(s, keys.KindTimer, func(key, value []byte) bool {
			if t, _ := keys.ParseTimer(key); t.Kind != keys.TimerStartDeadline {
				return false
			}
			if _, stands := s.Get(value); !stands {
				return false
			}
			s.Delete(key)
			return true
		})
	}},
	{"a pause without the timer of its end", check.RuleTimer, without(keys.KindTimer, timerOf(keys.TimerPauseEnd))},
	{"a pause that ends at another time", check.RuleTimer, timerMoved(keys.TimerPauseEnd)},
	{"the end of a pause that is not there", check.RuleTimer, added(keys.PauseTimer(bound.MaxInstantMS, keys.ScopeRule, "nobody"), nil)},
	{"a paused job without the timer of its end", check.RuleTimer, without(keys.KindTimer, timerOf(keys.TimerResume))},
	{"a paused job that is resumed at another time", check.RuleTimer, timerMoved(keys.TimerResume)},
	{"a parked job without its row", check.RuleTimer, without(keys.KindParked, anyRow)},
	{"a parked job that has a timer as well", check.RuleTimer, jobChanged(func(j *storagev1.Job) bool {
		j.NextMs = bound.MaxInstantMS
		return j.Parked
	})},
	{"a recurring job without its index entry", check.RuleJob, without(keys.KindExtended, func(key, _ []byte) bool {
		return key[1] == keys.ExtendedRecurring
	})},
	{"undecodable figures", check.RuleRow, added(keys.Figures(1), []byte{0xff})},
	{"a head without its phase row", check.RuleRow, without(keys.KindPhase, anyRow)},
	{"a phase row without its head", check.RuleRow, without(keys.KindJob, func(key, value []byte) bool {
		_, j := rows.PeekJob(key, value)
		return j.PhaseMs != 0
	})},
	{"a phase row of another version", check.RuleRow, changed(keys.KindPhase, func(j *storagev1.Job) bool { j.Version++; return true })},
	{"a phase row that cannot be read", check.RuleRow, func(s *memState) bool {
		return firstRow(s, keys.KindPhase, func(key, _ []byte) bool { return added(key, []byte{0xFF})(s) })
	}},
	{"a job is parked that is not there", check.RuleTimer, added(keys.Parked("t", "nobody"), nil)},
	{"more jobs parked than there are", check.RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Parked++ })},
	{"jobs parked by nothing", check.RuleMarker, func(s *memState) bool {
		if slices.ContainsFunc(rows.Tasks(s), filters.IsRelease) || !firstRow(s, keys.KindParked, anyRow) {
			return false
		}
		s.DeleteRange([]byte{keys.KindSettings}, []byte{keys.KindSettings + 1})
		return true
	}},
	{"a lease without its timer", check.RuleLease, leaseTimer(func(*memState, keys.Timer, []byte) {})},
	{"a timer of a job that is not there", check.RuleTimer, added(keys.JobTimer(bound.MaxInstantMS, keys.TimerRecurring, "t", "nobody"), nil)},
	{"a lease that ends in years", check.RuleLease, leaseTimer(func(s *memState, t keys.Timer, value []byte) {
		s.Set(keys.LeaseTimer(bound.MaxInstantMS, t.First), value)
	})},

	{"twice: ready", check.RuleOccurrence, again(keys.KindReady)},
	{"twice: leased", check.RuleOccurrence, again(keys.KindLeased)},
	{"twice: held", check.RuleOccurrence, again(keys.KindHeld)},
	{"twice: retrying", check.RuleOccurrence, again(keys.KindTimer)},
	{"twice: dead", check.RuleOccurrence, again(keys.KindDead)},
	{"twice: ended", check.RuleOccurrence, again(keys.KindEnded)},
	{"a one-shot whose history is gone", check.RuleOccurrence, func(s *memState) bool {
		return without(keys.KindEnded, func(key, value []byte) bool {
			e := &storagev1.Execution{}
			ref, ok := keys.ParseEnded(key)
			if !ok || ref.Char != keys.CharSchedule || e.UnmarshalVT(value) != nil || !e.OneShot {
				return false
			}
			j := rows.ReadJob(s, ref.ID.Tenant, ref.ID.JobID) // a deleted or triggered job needs no history
			return j.GetIncarnation() == ref.ID.Incarnation && j.State != storagev1.JobState_JOB_STATE_DELETED && !j.Triggered
		})(s)
	}},
	{"an occurrence that was decided", check.RuleOccurrence, jobChanged(func(j *storagev1.Job) bool {
		j.WatermarkMs = j.NextMs
		return j.NextMs != 0
	})},

	{"a marker that nothing removes", check.RuleMarker, added(keys.Stop("t", "nobody"), rows.Stop{DeletedTo: 1}.Encode())},
	{"a pause without a paused job", check.RuleMarker, added(keys.Stop("t", "nobody"), rows.Stop{Paused: true}.Encode())},
	{"ready, of a paused job without its marker", check.RuleMarker, func(s *memState) bool {
		return firstRow(s, keys.KindReady, func(key, _ []byte) bool {
			e := rows.ExecutionAt(s, key)
			j := rows.JobAt(s, keys.Job(e.Tenant, e.JobId))
			if j == nil || j.State != storagev1.JobState_JOB_STATE_PAUSED || j.Incarnation != e.Incarnation {
				return false
			}
			s.Delete(keys.Stop(e.Tenant, e.JobId))
			return true
		})
	}},
	{"exhausted with runs left", check.RuleOccurrence, jobChanged(func(j *storagev1.Job) bool {
		left := j.Schedule.GetEvery().GetMaxRuns() > 0 && j.State == storagev1.JobState_JOB_STATE_EXHAUSTED
		j.Runs, j.QueuedMs = 0, nil
		return left
	})},
	{"stopped, and the rule of a pause that ended is to decide", check.RuleOccurrence, jobChanged(func(j *storagev1.Job) bool {
		j.HeldRule = storagev1.CatchUp_CATCH_UP_NONE
		return j.Parked
	})},
	{"held without a pause", check.RuleMarker, func(s *memState) bool {
		return firstRow(s, keys.KindHeld, func(key, _ []byte) bool {
			e := rows.ExecutionAt(s, key)
			j := rows.JobAt(s, keys.Job(e.Tenant, e.JobId))
			if j == nil || j.State != storagev1.JobState_JOB_STATE_PAUSED || j.Incarnation != e.Incarnation {
				return false
			}
			j.State = storagev1.JobState_JOB_STATE_EXHAUSTED
			s.Set(keys.Job(e.Tenant, e.JobId), rows.MustEncode(j.MarshalVT()))
			return true
		})
	}},
	{"poisoned and not set aside", check.RulePoisoned, changed(keys.KindReady, func(e *storagev1.Execution) bool {
		e.Template.Retry.MaxLost, e.BudgetBase, e.Retry = 1, 0, nil
		e.AttemptsTotal++
		e.Attempts = append(e.Attempts, &storagev1.Attempt{Number: 1, Outcome: storagev1.Outcome_OUTCOME_LOST})
		return true
	})},
	{"a sequence without its head", check.RuleSequence, without(keys.KindSequence, anyRow)},
	{"a member that is wrongly dead or alive", check.RuleSequence, changed(keys.KindSequence, func(m *storagev1.SequenceMember) bool { m.Dead = !m.Dead; return true })},
	{"a follower that is ready", check.RuleSequence, func(s *memState) bool {
		return without(keys.KindHeld, func(key, value []byte) bool {
			e := rows.ExecutionIn(key, value)
			if e.State != storagev1.ExecutionState_EXECUTION_STATE_BLOCKED || rows.ReadHead(s, e).JobId == e.JobId {
				return false
			}
			e.State = storagev1.ExecutionState_EXECUTION_STATE_READY
			return added(keys.Ready(e), rows.MustEncode(e.MarshalVT()))(s)
		})(s)
	}},
	{"a run that counts a success too many", check.RuleWorkflow, changed(keys.KindRun, func(r *storagev1.Run) bool { r.Steps[0].Succeeded++; return r.ExpiresMs == 0 })},
	{"a run that lacks a step", check.RuleWorkflow, changed(keys.KindRun, func(r *storagev1.Run) bool { r.Steps = r.Steps[1:]; return !r.Stopped })},
	{"a job that is gone", check.RuleJob, func(s *memState) bool {
		return firstRow(s, keys.KindReady, func(key, _ []byte) bool {
			e := rows.ExecutionAt(s, key)
			j := rows.JobAt(s, keys.Job(e.Tenant, e.JobId))
			if j == nil || j.Incarnation != e.Incarnation || j.State != storagev1.JobState_JOB_STATE_ACTIVE {
				return false
			}
			s.Delete(keys.Job(e.Tenant, e.JobId))
			return true
		})
	}},

	{"pages of a log without their index", check.RuleHousekeeping, without(keys.KindAttemptLog, anyRow)},
	{"a log of no execution", check.RuleRow, added(keys.LogIndex(&keys.Identity{Tenant: "t", JobID: "nobody"}), nil)},
	{"a log that cannot be read", check.RuleRow, func(s *memState) bool {
		return firstRow(s, keys.KindAttemptLog, func(key, _ []byte) bool { return added(key, []byte{0xFF})(s) })
	}},

	{"a payload that is gone", check.RulePayload, func(s *memState) bool {
		return firstRow(s, keys.KindJob, func(key, _ []byte) bool {
			tenant, jobID, _ := keys.ParseJob(key, keys.KindJob)
			j := rows.JobAt(s, key)
			if j.Template.GetBlobVersion() == 0 {
				return false
			}
			s.Delete(keys.Blob(tenant, jobID, j.Incarnation, j.Template.BlobVersion))
			return true
		})
	}},
	{"a deleted job's dead letter without its payload", check.RulePayload, func(s *memState) bool {
		return firstRow(s, keys.KindDead, func(key, _ []byte) bool {
			e := rows.ExecutionAt(s, key)
			j := rows.JobAt(s, keys.Job(e.Tenant, e.JobId))
			if e.Template.GetBlobVersion() == 0 || j.GetIncarnation() != e.Incarnation || j.State != storagev1.JobState_JOB_STATE_DELETED {
				return false
			}
			s.Delete(keys.Blob(e.Tenant, e.JobId, e.Incarnation, e.Template.BlobVersion))
			return true
		})
	}},
	{"a payload of nobody", check.RulePayload, added(keys.Blob("t", "nobody", 1, 1), []byte("x"))},
	{"a payload that was replaced", check.RulePayload, func(s *memState) bool {
		return firstRow(s, keys.KindJob, func(key, _ []byte) bool {
			tenant, jobID, _ := keys.ParseJob(key, keys.KindJob)
			j := rows.JobAt(s, key)
			if j.Template == nil {
				return false
			}
			s.Set(keys.Blob(tenant, jobID, j.Incarnation, 1<<40), []byte("x"))
			return true
		})
	}},

	{"a record that stays", check.RuleHousekeeping, without(keys.KindExpiry, expiryOf(keys.ExpireRecord))},
	{"a dead letter that stays", check.RuleHousekeeping, without(keys.KindExpiry, expiryOf(keys.ExpireDead))},
	{"a record that is gone", check.RuleHousekeeping, without(keys.KindIdempotency, anyRow)},
	{"a dead letter that is gone", check.RuleHousekeeping, without(keys.KindDead, anyRow)},
	{"a tombstone that stays", check.RuleHousekeeping, func(s *memState) bool {
		return firstRow(s, keys.KindJob, func(key, _ []byte) bool {
			j := rows.JobAt(s, key)
			if j.State != storagev1.JobState_JOB_STATE_DELETED {
				return false
			}
			s.Delete(keys.Expiry(j.DeletedMs+bound.RecordKeptMS, keys.ExpireJob, key[1:]))
			return true
		})
	}},
	{"a task that stays", check.RuleHousekeeping, added(keys.Task("done"), rows.MustEncode((&storagev1.Task{Id: "done", Finished: true}).MarshalVT()))},

	{"a row of no kind", check.RuleRow, added([]byte("yes"), nil)},
	{"a job that cannot be read", check.RuleRow, added(keys.Job("t", "nobody"), []byte{0xFF})},
	{"ready under another key", check.RuleRow, changed(keys.KindReady, func(e *storagev1.Execution) bool { e.NominalMs++; return true })},
	{"leased in another state", check.RuleRow, changed(keys.KindLeased, func(e *storagev1.Execution) bool { e.State++; return true })},
	{"dead in another state", check.RuleRow, changed(keys.KindDead, func(e *storagev1.Execution) bool { e.State++; return true })},
	{"ended without an end", check.RuleRow, changed(keys.KindEnded, func(e *storagev1.Execution) bool {
		e.State = storagev1.ExecutionState_EXECUTION_STATE_READY
		return e.Attempt > 0
	})},
	{"a rule under another name", check.RuleRow, added(keys.PauseRule("nobody"), rows.MustEncode((&storagev1.PauseRule{Id: "r"}).MarshalVT()))},
	{"settings under another name", check.RuleRow, added(keys.Queue("nobody"), rows.MustEncode((&storagev1.QueueSettings{Name: "q"}).MarshalVT()))},
}

// leaseTimer removes a lease-end timer that has a lease to look at, and puts something in its place.
func leaseTimer(put func(s *memState, t keys.Timer, value []byte)) func(*memState) bool {
	return func(s *memState) bool {
		return firstRow(s, keys.KindTimer, func(key, value []byte) bool {
			t, _ := keys.ParseTimer(key)
			if t.Kind != keys.TimerLeaseEnd {
				return false
			}
			last, _ := rows.DecodeU64(value)
			has := false
			s.Scan(keys.Leased(t.First), keys.Leased(last+1), func(_, _ []byte) bool { has = true; return false })
			if !has {
				return false
			}
			s.Delete(key)
			put(s, t, value)
			return true
		})
	}
}

// TestCheckFindsWhatIsPlanted: each kind of violation is found under its rule, in what a random log leaves behind.
func TestCheckFindsWhatIsPlanted(t *testing.T) {
	for _, p := range plantings {
		t.Run(p.name, func(t *testing.T) {
			for i, build := range healthyShards {
				healthy := build().s
				s := healthy.clone()
				if !p.plant(s) {
					continue
				}
				checkInvariants(t, healthy)
				before, rows := check.Digest(healthy)
				found := map[string]int{}
				check.Shard(s, func(v check.Violation) { found[v.Rule]++ })
				if after, n := check.Digest(s); after == before {
					t.Errorf("the digest of %d rows is that of %d without it", n, rows)
				}
				if found[p.rule] > 0 {
					return
				}
				t.Fatalf("in the rows of log %d it finds %v", i+1, found)
			}
			t.Fatal("no log leaves anything to spoil")
		})
	}
}

// TestCheckEndsAtACorruptRow: what cannot be decoded where another row is judged by it is reported, and no panic.
func TestCheckEndsAtACorruptRow(t *testing.T) {
	s := newMemState()
	j := &storagev1.Job{Version: 1, Incarnation: 1, State: storagev1.JobState_JOB_STATE_ACTIVE, Schedule: &storagev1.Schedule{AtMs: epochMS}}
	s.Set(keys.Job("t", "j"), rows.MustEncode(j.MarshalVT()))
	s.Set(keys.JobTimer(epochMS, keys.TimerOneShot, "t", "j"), []byte{0xFF})
	s.Set(keys.Blob("t", "j", 1, 1), []byte("x"))
	ended := false
	check.Shard(s, func(v check.Violation) {
		ended = ended || v.Rule == check.RuleRow && strings.Contains(v.Detail, "ends the check")
	})
	if !ended {
		t.Error("it goes on")
	}
}

// TestCheckBearsADeadLetterThatCameAfterItsPayloadWent: a deleted job has more leases than housekeeping cancels at once, and the last
// one fails. Every entry of a script is checked.
func TestCheckBearsADeadLetterThatCameAfterItsPayloadWent(t *testing.T) {
	const leases = bound.InlineResume + 1
	sc := newScriptAt(t, bound.JobFeaturesLevel)
	var out strings.Builder
	do := func(format string, args ...any) { sc.line(&out, fmt.Sprintf(format, args...)) }
	do("create id=d at=100d attempts=1 big-payload=2000")
	for i := range leases {
		do("trigger id=d key=k%d", i)
	}
	do("claim max=%d", leases)
	sc.apply(&storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: "t", JobId: "d"}}) // without hints
	do("housekeep now=2d")
	do("complete lease=%d outcome=failed", leases)
	lost := firstRow(sc.s, keys.KindDead, func(key, _ []byte) bool {
		e := rows.ExecutionAt(sc.s, key)
		_, there := rows.Payload(sc.s, e.Tenant, e.JobId, e.Incarnation, e.Template)
		return !there
	})
	if !lost {
		t.Errorf("no dead letter is without its payload after\n%s", &out)
	}
}

// withoutJob removes the job of something that is ready.
func withoutJob(s *memState) bool {
	return firstRow(s, keys.KindReady, func(key, _ []byte) bool {
		id, _, _, _, _ := keys.ParseReady(key)
		s.Delete(keys.Job(id.Tenant, id.JobID))
		return true
	})
}

// TestCheckInParts: of more executions than are compared at once all are.
func TestCheckInParts(t *testing.T) {
	for seed := range uint64(4) {
		s := recordLog(seed+1, 150).s
		for _, plant := range []func(*memState) bool{nil, again(keys.KindEnded), again(keys.KindReady), without(keys.KindTimer, timerOf(keys.TimerOneShot)), withoutJob} {
			s := s.clone()
			if plant != nil && !plant(s) {
				continue
			}
			whole, parts := map[string]int{}, map[string]int{}
			check.Shard(s, func(v check.Violation) { whole[v.String()]++ })
			check.Within(s, 2, func(v check.Violation) { parts[v.String()]++ })
			seen := 0
			check.EachExecution(s, func(_, _ []byte, _ *keys.Identity) { seen++ })
			if seen <= 2 {
				t.Fatalf("seed %d: %d executions are one part", seed+1, seen)
			}
			if got, want := fmt.Sprint(parts), fmt.Sprint(whole); got != want {
				t.Errorf("seed %d: in parts\n%s\nat once\n%s", seed+1, got, want)
			}
			if (plant == nil) != (len(whole) == 0) {
				t.Errorf("seed %d: found %v", seed+1, whole)
			}
		}
	}
}
