package crontab

import (
	"slices"

	"github.com/carillon-scheduler/carillon/cli/internal/jobfiles"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// planPauses keeps a paused line paused when its id changes: when its spacing is edited, when it moves to another file, or when another
// line with the same command is added or removed. It warns of every other pause that ends with its job.
func (p *publisher) planPauses(t *table, existing map[string]bool) {
	retired, byKey := map[string]bool{}, map[string][]*line{}
	for _, job := range p.retired {
		retired[job.GetId()] = true
	}
	for _, line := range t.lines {
		for _, key := range line.Keys {
			byKey[key] = append(byKey[key], line)
		}
	}
	longID := func(l *line) string { return p.source.name + ":" + l.LongID }
	for _, old := range p.retired {
		if old.GetState() != carillonv1.JobState_JOB_STATE_PAUSED || old.GetPausedBy() == pausedBy {
			continue
		}
		// Among lines that differ only in their variables, the long id shows which had which job.
		successors := slices.Clone(byKey[old.GetLabels()[lineLabel]])
		if i := slices.IndexFunc(successors, func(l *line) bool { return longID(l) == old.GetId() }); i >= 0 {
			successors = successors[i : i+1]
		} else {
			successors = slices.DeleteFunc(successors, func(l *line) bool { return retired[longID(l)] })
		}
		if len(successors) == 0 {
			p.log.Warn("a paused line was changed or removed, which ends its pause; if it was changed, it now runs as a new job",
				"job", old.GetId(), "was_at", jobtitle.Origin(old), "pause_reason", old.GetPauseReason())
		}
		for _, line := range successors {
			if id := line.Job.GetId(); !existing[id] {
				pause := jobfiles.PauseOf(old)
				pause.Id, pause.Tenant = id, p.source.tenant
				p.pauses[id], line.Job.StartPaused = pause, true
			}
		}
	}
}
