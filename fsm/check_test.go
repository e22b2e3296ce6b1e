package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/check"
	"github.com/carillon-scheduler/carillon/fsm/internal/filters"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/query"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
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

func timerOf(kind TimerKind) func(key, _ []byte) bool {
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
	return func(s *memState) bool { return changed(KindPhase, change)(s) || changed(KindJob, unlessHead)(s) }
}

func metaChanged(change func(*storagev1.Meta)) func(*memState) bool {
	return changed(KindMeta, func(m *storagev1.Meta) bool { change(m); return true })
}

func added(key, value []byte) func(*memState) bool {
	return func(s *memState) bool { s.Set(bytes.Clone(key), bytes.Clone(value)); return true }
}

// timerMoved moves the first timer of a kind by a minute.
func timerMoved(kind TimerKind) func(*memState) bool {
	return func(s *memState) bool {
		return firstRow(s, KindTimer, func(key, value []byte) bool {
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
			id := IdentityOf(e)
			s.Set(keys.Ended(1<<30, &id, keys.KindChar(e.Kind)), rows.EncodeNamed(e))
			return true
		})
	}
}

var plantings = []planting{
	{"a job too many", RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Jobs++ })},
	{"one waits less", RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Waiting-- })},
	{"one ready more", RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Ready++ })},
	{"one leased more", RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Leased++ })},
	{"one retrying more", RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Retrying++ })},
	{"one held more", RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Held++ })},
	{"one dead more", RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Dead++ })},
	{"fencing numbers given twice", RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Fencing = 1 })},
	{"incarnations given twice", RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Incarnation = 0 })},
	{"a timer is passed over", RuleTimer, metaChanged(func(m *storagev1.Meta) { m.LowWaterMs = bound.MaxInstantMS })},
	{"an event too few", RuleEvents, metaChanged(func(m *storagev1.Meta) { m.EventOffset++ })},
	{"an event that was trimmed", RuleEvents, metaChanged(func(m *storagev1.Meta) { m.EventTrimmed++ })},
	{"an event is gone", RuleEvents, without(KindEvent, func(key, _ []byte) bool { return key[8]%2 == 1 })},
	{"events out of order", RuleEvents, changed(KindEvent, func(r *storagev1.EventRecord) bool { r.Index += 1 << 40; return true })},

	{"a one-shot without its timer", RuleOccurrence, without(KindTimer, timerOf(TimerOneShot))},
	{"a one-shot at another time", RuleTimer, timerMoved(TimerOneShot)},
	{"a recurring job without its timer", RuleTimer, without(KindTimer, timerOf(TimerRecurring))},
	{"a recurring job at another time", RuleTimer, timerMoved(TimerRecurring)},
	{"a cron job without its wait for a horizon", RuleTimer, without(KindTimer, timerOf(TimerExpand))},
	{"a cron job's wait at another time", RuleTimer, timerMoved(TimerExpand)},
	{"an execution in the way that its job does not know of", RuleOccurrence, jobChanged(func(j *storagev1.Job) bool {
		known := len(j.LiveMs) > 0
		j.LiveMs = nil
		return known
	})},
	{"an execution in the way that is not there", RuleOccurrence, jobChanged(func(j *storagev1.Job) bool {
		j.LiveMs = append(j.LiveMs, 1)
		return j.State == storagev1.JobState_JOB_STATE_ACTIVE && j.Horizon != nil
	})},
	{"a horizon out of order", RuleRow, jobChanged(func(j *storagev1.Job) bool {
		next := j.Horizon.GetNextMs()
		slices.Reverse(next)
		return len(next) > 1
	})},
	{"a horizon by older zone data than is promised", RuleOccurrence, func(s *memState) bool {
		older, _ := query.OlderHorizons(s, "9999z", keys.FirstJob(), 1, len(s.keys))
		return len(older) > 0 && changed(KindMeta, func(m *storagev1.Meta) bool {
			m.ZoneVersion = "9999z"
			return true
		})(s)
	}},
	{"a retry without its timer", RuleTimer, without(KindTimer, timerOf(TimerRetry))},
	{"a retry at another time", RuleTimer, timerMoved(TimerRetry)},
	{"a retry that is not indexed", RuleTimer, without(KindRetrying, anyRow)},
	{"a start deadline without its timer", RuleTimer, func(s *memState) bool {
		return firstRow(s, KindTimer, func(key, value []byte) bool {
			if t, _ := keys.ParseTimer(key); t.Kind != TimerStartDeadline {
				return false
			}
			if _, stands := s.Get(value); !stands {
				return false
			}
			s.Delete(key)
			return true
		})
	}},
	{"a pause without the timer of its end", RuleTimer, without(KindTimer, timerOf(TimerPauseEnd))},
	{"a pause that ends at another time", RuleTimer, timerMoved(TimerPauseEnd)},
	{"the end of a pause that is not there", RuleTimer, added(keys.PauseTimer(bound.MaxInstantMS, keys.ScopeRule, "nobody"), nil)},
	{"a paused job without the timer of its end", RuleTimer, without(KindTimer, timerOf(TimerResume))},
	{"a paused job that is resumed at another time", RuleTimer, timerMoved(TimerResume)},
	{"a parked job without its row", RuleTimer, without(KindParked, anyRow)},
	{"a parked job that has a timer as well", RuleTimer, jobChanged(func(j *storagev1.Job) bool {
		j.NextMs = bound.MaxInstantMS
		return j.Parked
	})},
	{"a recurring job without its index entry", RuleJob, without(KindExtended, func(key, _ []byte) bool {
		return key[1] == keys.ExtendedRecurring
	})},
	{"undecodable figures", RuleRow, added(FiguresPrefix(1), []byte{0xff})},
	{"a head without its phase row", RuleRow, without(KindPhase, anyRow)},
	{"a phase row without its head", RuleRow, without(KindJob, func(key, value []byte) bool {
		_, j := rows.PeekJob(key, value)
		return j.PhaseMs != 0
	})},
	{"a phase row of another version", RuleRow, changed(KindPhase, func(j *storagev1.Job) bool { j.Version++; return true })},
	{"a phase row that cannot be read", RuleRow, func(s *memState) bool {
		return firstRow(s, KindPhase, func(key, _ []byte) bool { return added(key, []byte{0xFF})(s) })
	}},
	{"a job is parked that is not there", RuleTimer, added(ParkedKey("t", "nobody"), nil)},
	{"more jobs parked than there are", RuleCounter, metaChanged(func(m *storagev1.Meta) { m.Parked++ })},
	{"jobs parked by nothing", RuleMarker, func(s *memState) bool {
		if slices.ContainsFunc(Tasks(s), filters.IsRelease) || !firstRow(s, KindParked, anyRow) {
			return false
		}
		s.DeleteRange([]byte{KindSettings}, []byte{KindSettings + 1})
		return true
	}},
	{"a lease without its timer", RuleLease, leaseTimer(func(*memState, keys.Timer, []byte) {})},
	{"a timer of a job that is not there", RuleTimer, added(keys.JobTimer(bound.MaxInstantMS, TimerRecurring, "t", "nobody"), nil)},
	{"a lease that ends in years", RuleLease, leaseTimer(func(s *memState, t keys.Timer, value []byte) {
		s.Set(keys.LeaseTimer(bound.MaxInstantMS, t.First), value)
	})},

	{"twice: ready", RuleOccurrence, again(KindReady)},
	{"twice: leased", RuleOccurrence, again(KindLeased)},
	{"twice: held", RuleOccurrence, again(KindHeld)},
	{"twice: retrying", RuleOccurrence, again(KindTimer)},
	{"twice: dead", RuleOccurrence, again(KindDead)},
	{"twice: ended", RuleOccurrence, again(KindEnded)},
	{"a one-shot whose history is gone", RuleOccurrence, func(s *memState) bool {
		return without(KindEnded, func(key, value []byte) bool {
			e := &storagev1.Execution{}
			ref, ok := keys.ParseEnded(key)
			if !ok || ref.Char != keys.CharSchedule || e.UnmarshalVT(value) != nil || !e.OneShot {
				return false
			}
			j := ReadJob(s, ref.ID.Tenant, ref.ID.JobID) // a deleted or triggered job needs no history
			return j.GetIncarnation() == ref.ID.Incarnation && j.State != storagev1.JobState_JOB_STATE_DELETED && !j.Triggered
		})(s)
	}},
	{"an occurrence that was decided", RuleOccurrence, jobChanged(func(j *storagev1.Job) bool {
		j.WatermarkMs = j.NextMs
		return j.NextMs != 0
	})},

	{"a marker that nothing removes", RuleMarker, added(StopKey("t", "nobody"), rows.Stop{DeletedTo: 1}.Encode())},
	{"a pause without a paused job", RuleMarker, added(StopKey("t", "nobody"), rows.Stop{Paused: true}.Encode())},
	{"ready, of a paused job without its marker", RuleMarker, func(s *memState) bool {
		return firstRow(s, KindReady, func(key, _ []byte) bool {
			e := rows.ExecutionAt(s, key)
			j := rows.JobAt(s, JobKey(e.Tenant, e.JobId))
			if j == nil || j.State != storagev1.JobState_JOB_STATE_PAUSED || j.Incarnation != e.Incarnation {
				return false
			}
			s.Delete(StopKey(e.Tenant, e.JobId))
			return true
		})
	}},
	{"exhausted with runs left", RuleOccurrence, jobChanged(func(j *storagev1.Job) bool {
		left := j.Schedule.GetEvery().GetMaxRuns() > 0 && j.State == storagev1.JobState_JOB_STATE_EXHAUSTED
		j.Runs, j.QueuedMs = 0, nil
		return left
	})},
	{"stopped, and the rule of a pause that ended is to decide", RuleOccurrence, jobChanged(func(j *storagev1.Job) bool {
		j.HeldRule = storagev1.CatchUp_CATCH_UP_NONE
		return j.Parked
	})},
	{"held without a pause", RuleMarker, func(s *memState) bool {
		return firstRow(s, KindHeld, func(key, _ []byte) bool {
			e := rows.ExecutionAt(s, key)
			j := rows.JobAt(s, JobKey(e.Tenant, e.JobId))
			if j == nil || j.State != storagev1.JobState_JOB_STATE_PAUSED || j.Incarnation != e.Incarnation {
				return false
			}
			j.State = storagev1.JobState_JOB_STATE_EXHAUSTED
			s.Set(JobKey(e.Tenant, e.JobId), rows.MustEncode(j.MarshalVT()))
			return true
		})
	}},
	{"poisoned and not set aside", RulePoisoned, changed(KindReady, func(e *storagev1.Execution) bool {
		e.Template.Retry.MaxLost, e.BudgetBase, e.Retry = 1, 0, nil
		e.AttemptsTotal++
		e.Attempts = append(e.Attempts, &storagev1.Attempt{Number: 1, Outcome: storagev1.Outcome_OUTCOME_LOST})
		return true
	})},
	{"a sequence without its head", RuleSequence, without(KindSequence, anyRow)},
	{"a member that is wrongly dead or alive", RuleSequence, changed(KindSequence, func(m *storagev1.SequenceMember) bool { m.Dead = !m.Dead; return true })},
	{"a follower that is ready", RuleSequence, func(s *memState) bool {
		return without(KindHeld, func(key, value []byte) bool {
			e := rows.ExecutionIn(key, value)
			if e.State != storagev1.ExecutionState_EXECUTION_STATE_BLOCKED || rows.ReadHead(s, e).JobId == e.JobId {
				return false
			}
			e.State = storagev1.ExecutionState_EXECUTION_STATE_READY
			return added(ReadyKey(e), rows.MustEncode(e.MarshalVT()))(s)
		})(s)
	}},
	{"a run that counts a success too many", RuleWorkflow, changed(KindRun, func(r *storagev1.Run) bool { r.Steps[0].Succeeded++; return r.ExpiresMs == 0 })},
	{"a run that lacks a step", RuleWorkflow, changed(KindRun, func(r *storagev1.Run) bool { r.Steps = r.Steps[1:]; return !r.Stopped })},
	{"a job that is gone", RuleJob, func(s *memState) bool {
		return firstRow(s, KindReady, func(key, _ []byte) bool {
			e := rows.ExecutionAt(s, key)
			j := rows.JobAt(s, JobKey(e.Tenant, e.JobId))
			if j == nil || j.Incarnation != e.Incarnation || j.State != storagev1.JobState_JOB_STATE_ACTIVE {
				return false
			}
			s.Delete(JobKey(e.Tenant, e.JobId))
			return true
		})
	}},

	{"pages of a log without their index", RuleHousekeeping, without(KindAttemptLog, anyRow)},
	{"a log of no execution", RuleRow, added(keys.LogIndex(&Identity{Tenant: "t", JobID: "nobody"}), nil)},
	{"a log that cannot be read", RuleRow, func(s *memState) bool {
		return firstRow(s, KindAttemptLog, func(key, _ []byte) bool { return added(key, []byte{0xFF})(s) })
	}},

	{"a payload that is gone", RulePayload, func(s *memState) bool {
		return firstRow(s, KindJob, func(key, _ []byte) bool {
			tenant, jobID, _ := keys.ParseJob(key, KindJob)
			j := rows.JobAt(s, key)
			if j.Template.GetBlobVersion() == 0 {
				return false
			}
			s.Delete(BlobKey(tenant, jobID, j.Incarnation, j.Template.BlobVersion))
			return true
		})
	}},
	{"a deleted job's dead letter without its payload", RulePayload, func(s *memState) bool {
		return firstRow(s, KindDead, func(key, _ []byte) bool {
			e := rows.ExecutionAt(s, key)
			j := rows.JobAt(s, JobKey(e.Tenant, e.JobId))
			if e.Template.GetBlobVersion() == 0 || j.GetIncarnation() != e.Incarnation || j.State != storagev1.JobState_JOB_STATE_DELETED {
				return false
			}
			s.Delete(BlobKey(e.Tenant, e.JobId, e.Incarnation, e.Template.BlobVersion))
			return true
		})
	}},
	{"a payload of nobody", RulePayload, added(BlobKey("t", "nobody", 1, 1), []byte("x"))},
	{"a payload that was replaced", RulePayload, func(s *memState) bool {
		return firstRow(s, KindJob, func(key, _ []byte) bool {
			tenant, jobID, _ := keys.ParseJob(key, KindJob)
			j := rows.JobAt(s, key)
			if j.Template == nil {
				return false
			}
			s.Set(BlobKey(tenant, jobID, j.Incarnation, 1<<40), []byte("x"))
			return true
		})
	}},

	{"a record that stays", RuleHousekeeping, without(KindExpiry, expiryOf(keys.ExpireRecord))},
	{"a dead letter that stays", RuleHousekeeping, without(KindExpiry, expiryOf(keys.ExpireDead))},
	{"a record that is gone", RuleHousekeeping, without(KindIdempotency, anyRow)},
	{"a dead letter that is gone", RuleHousekeeping, without(KindDead, anyRow)},
	{"a tombstone that stays", RuleHousekeeping, func(s *memState) bool {
		return firstRow(s, KindJob, func(key, _ []byte) bool {
			j := rows.JobAt(s, key)
			if j.State != storagev1.JobState_JOB_STATE_DELETED {
				return false
			}
			s.Delete(keys.Expiry(j.DeletedMs+bound.RecordKeptMS, keys.ExpireJob, key[1:]))
			return true
		})
	}},
	{"a task that stays", RuleHousekeeping, added(TaskKey("done"), rows.MustEncode((&storagev1.Task{Id: "done", Finished: true}).MarshalVT()))},

	{"a row of no kind", RuleRow, added([]byte("yes"), nil)},
	{"a job that cannot be read", RuleRow, added(JobKey("t", "nobody"), []byte{0xFF})},
	{"ready under another key", RuleRow, changed(KindReady, func(e *storagev1.Execution) bool { e.NominalMs++; return true })},
	{"leased in another state", RuleRow, changed(KindLeased, func(e *storagev1.Execution) bool { e.State++; return true })},
	{"dead in another state", RuleRow, changed(KindDead, func(e *storagev1.Execution) bool { e.State++; return true })},
	{"ended without an end", RuleRow, changed(KindEnded, func(e *storagev1.Execution) bool {
		e.State = storagev1.ExecutionState_EXECUTION_STATE_READY
		return e.Attempt > 0
	})},
	{"a rule under another name", RuleRow, added(PauseRuleKey("nobody"), rows.MustEncode((&storagev1.PauseRule{Id: "r"}).MarshalVT()))},
	{"settings under another name", RuleRow, added(QueueKey("nobody"), rows.MustEncode((&storagev1.QueueSettings{Name: "q"}).MarshalVT()))},
}

// leaseTimer removes a lease-end timer that has a lease to look at, and puts something in its place.
func leaseTimer(put func(s *memState, t keys.Timer, value []byte)) func(*memState) bool {
	return func(s *memState) bool {
		return firstRow(s, KindTimer, func(key, value []byte) bool {
			t, _ := keys.ParseTimer(key)
			if t.Kind != TimerLeaseEnd {
				return false
			}
			last, _ := rows.DecodeU64(value)
			has := false
			s.Scan(LeasedKey(t.First), LeasedKey(last+1), func(_, _ []byte) bool { has = true; return false })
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
				before, rows := Digest(healthy)
				found := map[string]int{}
				Check(s, func(v Violation) { found[v.Rule]++ })
				if after, n := Digest(s); after == before {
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
	s.Set(JobKey("t", "j"), rows.MustEncode(j.MarshalVT()))
	s.Set(keys.JobTimer(epochMS, TimerOneShot, "t", "j"), []byte{0xFF})
	s.Set(BlobKey("t", "j", 1, 1), []byte("x"))
	ended := false
	Check(s, func(v Violation) {
		ended = ended || v.Rule == RuleRow && strings.Contains(v.Detail, "ends the check")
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
	lost := firstRow(sc.s, KindDead, func(key, _ []byte) bool {
		e := rows.ExecutionAt(sc.s, key)
		_, there := Payload(sc.s, e.Tenant, e.JobId, e.Incarnation, e.Template)
		return !there
	})
	if !lost {
		t.Errorf("no dead letter is without its payload after\n%s", &out)
	}
}

// withoutJob removes the job of something that is ready.
func withoutJob(s *memState) bool {
	return firstRow(s, KindReady, func(key, _ []byte) bool {
		id, _, _, _, _ := keys.ParseReady(key)
		s.Delete(JobKey(id.Tenant, id.JobID))
		return true
	})
}

// TestCheckInParts: of more executions than are compared at once all are.
func TestCheckInParts(t *testing.T) {
	for seed := range uint64(4) {
		s := recordLog(seed+1, 150).s
		for _, plant := range []func(*memState) bool{nil, again(KindEnded), again(KindReady), without(KindTimer, timerOf(TimerOneShot)), withoutJob} {
			s := s.clone()
			if plant != nil && !plant(s) {
				continue
			}
			whole, parts := map[string]int{}, map[string]int{}
			Check(s, func(v Violation) { whole[v.String()]++ })
			check.Within(s, 2, func(v Violation) { parts[v.String()]++ })
			seen := 0
			check.EachExecution(s, func(_, _ []byte, _ *Identity) { seen++ })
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
