package expand

import (
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// maxChecked is the approximate number of jobs that Check evaluates. Larger shards are sampled.
const maxChecked = 50_000

// Check reports cron jobs whose horizons do not match their schedules. It skips horizons that were computed with other
// time zone data, and times that are already due, which may come from older data. On a large shard it checks only a sample
// of the jobs; successive values of turn select different samples.
func (e *Evaluator) Check(r rows.Reader, turn uint64, report func(check.Violation)) {
	meta := rows.ReadMeta(r)
	share := meta.Jobs/maxChecked + 1
	seen := turn
	query.ScanCron(r, func(key []byte, ref keys.JobRef, j *storagev1.Job) bool {
		if seen++; seen%share != 0 || j.GetHorizon().GetZoneVersion() != e.ZoneVersion {
			return true
		}
		if detail := e.checkJob(j, max(j.WatermarkMs, meta.ClockMs)); detail != "" {
			report(check.Violation{Rule: check.RuleSchedule, Key: key, Detail: detail})
		}
		return true
	})
}

// checkJob describes how the times after fromMS in j's horizon differ from its schedule, or returns "" if they do not.
func (e *Evaluator) checkJob(j *storagev1.Job, fromMS int64) string {
	h := j.Horizon
	known, want := within(h.NextMs, fromMS, h.ToMs), []int64(nil)
	for at := fromMS; at < h.ToMs && len(want) <= len(known); {
		more, err := e.Horizon(j.Schedule.Cron, at, len(known)+1)
		if err != nil {
			return "its schedule cannot be evaluated: " + err.Error()
		}
		want = append(want, within(more.NextMs, at, h.ToMs)...)
		if at = more.ToMs; more.Ended {
			break
		}
	}
	if slices.Equal(known, want) || e.isHandedOver(j, known, want) {
		return ""
	}
	return fmt.Sprintf("between %d and %d the stored fire times are %v, but its schedule says %v", fromMS, h.ToMs, known, want)
}

// isHandedOver reports whether a horizon differs from its schedule only because of a handover from other time zone data:
// it has the same occurrences, but the first few keep their old times. It requires evidence of such a change, because a
// time that is missing from an hourly schedule would look the same.
func (e *Evaluator) isHandedOver(j *storagev1.Job, known, want []int64) bool {
	isForeign := func(at int64) bool { return !slices.Contains(want, at) }
	if j.ZoneChange == nil && !slices.ContainsFunc(known, isForeign) && !e.lastRunMoved(j) {
		return false
	}
	p, err := e.pair(j)
	return err == nil && p.complete && (j.Horizon.Ended || p.shift(len(p.stored)-1) == 0)
}

// lastRunMoved reports whether the job has run and its watermark is not an instant of its schedule.
func (e *Evaluator) lastRunMoved(j *storagev1.Job) bool {
	own, err := e.instants(j.Schedule.Cron, j.WatermarkMs-1, 1)
	return err == nil && j.Runs > 0 && len(own) == 1 && own[0] != j.WatermarkMs
}

// within returns the part of the sorted list that lies in (fromMS, toMS].
func within(list []int64, fromMS, toMS int64) []int64 {
	begin, _ := slices.BinarySearch(list, fromMS+1)
	end, _ := slices.BinarySearch(list, toMS+1)
	return list[begin:max(begin, end)]
}
