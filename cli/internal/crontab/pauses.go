package crontab

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/carillon-scheduler/carillon/cli/internal/jobfiles"
	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// planPauses keeps a paused line paused when an edit gives it a new job. A line is recognized by its command and schedule, then by its
// schedule alone, and then by being the only one left. If that leaves several lines that could be the paused one, all start paused.
func (p *publisher) planPauses(t *table, existing map[string]bool) {
	added, byKey := map[string]*line{}, map[string][]*line{}
	for id, line := range t.lines {
		if line.Job.GetSchedule() == nil { // @reboot
			continue
		}
		for _, key := range line.Keys {
			byKey[key] = append(byKey[key], line)
		}
		if !existing[id] {
			added[id] = line
		}
	}
	var removed []*carillonv1.Job
	for _, old := range p.retired {
		successors := p.successorsAmong(byKey[old.GetLabels()[lineLabel]], old, existing)
		if len(successors) == 0 && !p.retiredEarlier[old.GetId()] {
			removed = append(removed, old)
		}
		for _, line := range successors {
			delete(added, line.Job.GetId())
			if isPausedByUser(old) && !existing[line.Job.GetId()] {
				p.startPaused(line, jobfiles.PauseOf(old))
			}
		}
	}
	for _, e := range groupEdits(removed, slices.Collect(maps.Values(added))) {
		p.passPauseOn(e)
	}
}

// successorsAmong returns the lines that old may have become, given those with its command and schedule. They differ only in their
// variables, so the long id shows which had which job.
func (p *publisher) successorsAmong(lines []*line, old *carillonv1.Job, existing map[string]bool) []*line {
	longID := func(l *line) string { return p.source.name + ":" + l.LongID }
	if i := slices.IndexFunc(lines, func(l *line) bool { return longID(l) == old.GetId() }); i >= 0 {
		return lines[i : i+1]
	}
	return slices.DeleteFunc(slices.Clone(lines), func(l *line) bool { return existing[longID(l)] })
}

// edit is a group of removed jobs, and the new lines that may have taken their places.
type edit struct {
	removed []*carillonv1.Job
	added   []*line
}

// groupEdits returns an edit for each schedule that has gained as many lines as it has lost, and one for all the other lines.
func groupEdits(removed []*carillonv1.Job, added []*line) []edit {
	bySchedule := map[string]edit{}
	for _, job := range removed {
		key := scheduleKey(job.GetSchedule())
		bySchedule[key] = edit{removed: append(bySchedule[key].removed, job)}
	}
	for _, line := range added {
		key := scheduleKey(line.Job.GetSchedule())
		bySchedule[key] = edit{bySchedule[key].removed, append(bySchedule[key].added, line)}
	}
	var edits []edit
	var others edit
	for _, key := range slices.Sorted(maps.Keys(bySchedule)) {
		if e := bySchedule[key]; len(e.removed) == len(e.added) {
			edits = append(edits, e)
		} else {
			others = edit{append(others.removed, e.removed...), append(others.added, e.added...)}
		}
	}
	return append(edits, others)
}

// scheduleKey is the same for a line's schedule and for the canonical form in which the server stores it.
func scheduleKey(s *carillonv1.Schedule) string {
	lines, zone := s.GetCron().GetLines(), s.GetCron().GetZone()
	if compiled, err := cron.Compile(cron.Spec{Lines: lines, Zone: zone}); err == nil { // an interval has no lines
		lines = compiled.Lines()
	}
	return fmt.Sprintf("%q %s %s", lines, zone, s.GetEvery().GetInterval().AsDuration())
}

// passPauseOn gives the new lines of an edit the longest pause of its removed jobs, if there is one.
func (p *publisher) passPauseOn(e edit) {
	paused := slices.DeleteFunc(slices.Clone(e.removed), func(job *carillonv1.Job) bool { return !isPausedByUser(job) })
	if len(paused) == 0 {
		return
	}
	old := slices.MaxFunc(paused, func(a, b *carillonv1.Job) int { return cmp.Compare(pauseEnd(a), pauseEnd(b)) })
	for _, line := range e.added {
		pause := jobfiles.PauseOf(old)
		if len(e.removed) > 1 || len(e.added) > 1 {
			pause.Reason = fmt.Sprintf("it may be an edit of the paused line at %s (%.150s); resume it if it should run",
				jobtitle.Origin(old), cmp.Or(old.GetPauseReason(), "no reason given"))
		}
		p.startPaused(line, pause)
	}
}

// startPaused makes the new job of a line start with the given pause.
func (p *publisher) startPaused(l *line, pause *carillonv1.PauseJobRequest) {
	pause.Id, pause.Tenant = l.Job.GetId(), p.source.tenant
	p.pauses[pause.Id], l.Job.StartPaused = pause, true
}

func isPausedByUser(job *carillonv1.Job) bool {
	return job.GetState() == carillonv1.JobState_JOB_STATE_PAUSED && job.GetPausedBy() != pausedBy
}

// pauseEnd returns when a job's pause ends, in Unix seconds.
func pauseEnd(job *carillonv1.Job) int64 {
	if job.GetPauseUntil() == nil {
		return math.MaxInt64
	}
	return job.GetPauseUntil().GetSeconds()
}
