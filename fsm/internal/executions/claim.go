package executions

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Claim leases the executions that the dispatcher picked, at most one for each pick. It passes the picks that name a due timer to fire.
func (s *Starter) Claim(c *storagev1.Claim, fire func(*txn.DueTimer, *Matcher)) (res result.Result) {
	if r := validLease(c.ClaimId, c.LeaseMs); r != nil {
		return result.Result{Refusal: r}
	}
	if len(c.Picks) > bound.MaxBatch {
		return result.Result{Refusal: result.Invalid("picks", "more than %d", bound.MaxBatch)}
	}
	claim := &pollDemand{
		Demand:     &storagev1.Demand{ClaimId: c.ClaimId, Worker: c.Worker, LeaseMs: c.LeaseMs, Queues: c.Queues},
		prefetches: c.Prefetch && s.Tx.Meta.Level >= bound.PrefetchLevel,
	}
	var m *Matcher
	var timer txn.DueTimer
	for i, key := range c.Picks {
		if claim.refusedQueue != "" { // the later picks must not overtake that execution
			break
		}
		if len(key) > 0 && key[0] == keys.KindReady {
			s.claimReady(claim, key)
			continue
		}
		if s.Tx.Meta.Level < bound.TimerPickLevel {
			continue
		}
		if s.Tx.PickedWork+s.Tx.Work >= bound.MaxBatch { // one timer of a recurring job can start many executions
			break
		}
		if m == nil {
			m = &Matcher{pick: claim}
			if s.Tx.Meta.Level >= bound.PickedRunsLevel {
				m.pickedToMS = latestTimerMS(c.Picks)
			}
			s.Tx.ExpectTimerChanges(len(c.Picks) - i + 1) // and the timer of the leases
		}
		var isDue bool
		if timer, isDue = s.Timers.Named(key); isDue {
			m.pick.left = 1
			fire(&timer, m)
			res.Fired++
		}
	}
	s.Tx.PickedWork += s.Tx.Work
	res.UnprefetchableQueue = claim.refusedQueue
	return res
}

// latestTimerMS returns the time of the latest timer among picks, or 0 if there is none.
func latestTimerMS(picks [][]byte) (ms int64) {
	for _, key := range picks {
		if atMS, ok := keys.TimerTime(key); ok {
			ms = max(ms, atMS)
		}
	}
	return ms
}

// claimReady leases a ready execution, unless it is gone, paused, over a limit or unfit to be prefetched.
func (s *Starter) claimReady(claim *pollDemand, key []byte) {
	value, ok := s.Tx.Get(key)
	if !ok {
		return
	}
	e := rows.DecodeExecution(key, value)
	if s.Settings.Paused(e) || !s.Permits.Admits(e) || s.refusesPrefetch(claim, e) {
		return
	}
	s.Executions.DropReady(key, true)
	if s.mayStart(e) && !s.expireLateRun(e) {
		s.Permits.Charge(e)
		s.lease(e, claim)
	} else { // The dispatcher cannot tell this from a pick that is still ready.
		s.Tx.Effects.Unready = append(s.Tx.Effects.Unready, key)
	}
}

// refusesPrefetch reports whether the claim prefetches although e, or an earlier pick, may not wait in a worker. Under a rate limit, the
// starts of executions that have waited could bunch up beyond the rate.
func (s *Starter) refusesPrefetch(claim *pollDemand, e *storagev1.Execution) bool {
	if claim.prefetches && claim.refusedQueue == "" {
		spec.PrepareRetry(e, s.Settings.Retry(e.Template, s.Tx.Meta.Level))
		if !spec.MayPrefetch(e) || s.Permits.LimitsRateOf(e) {
			claim.refusedQueue = e.Template.GetQueue()
		}
	}
	return claim.refusedQueue != ""
}
