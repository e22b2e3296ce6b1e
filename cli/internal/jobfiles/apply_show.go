package jobfiles

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
)

// summary counts the jobs of a plan by outcome.
type summary struct {
	Created   int `json:"created"`
	Updated   int `json:"updated"`
	Unchanged int `json:"unchanged"`
	Deleted   int `json:"deleted"`
	Past      int `json:"past,omitempty"`
	Failed    int `json:"failed,omitempty"`
	// NotTried counts the steps that remained when the apply stopped, or that follow a failure in their sequence.
	NotTried int `json:"notTried,omitempty"`
}

// summary counts the executed steps or, for a dry run, the planned ones.
func (p *plan) summary(dry bool) (sum summary) {
	for _, s := range p.steps {
		switch {
		case s.err != nil:
			sum.Failed++
		case s.action == actionUnchanged:
			sum.Unchanged++
		case s.action == actionPast:
			sum.Past++
		case !dry && !s.done:
			sum.NotTried++
		case s.action == actionCreate:
			sum.Created++
		case s.action == actionUpdate:
			sum.Updated++
		case s.action == actionDelete:
			sum.Deleted++
		}
	}
	return sum
}

func (s summary) text(dry bool) string {
	names := []string{"created", "updated", "unchanged", "deleted"}
	if dry {
		names = []string{"to create", "to update", "unchanged", "to delete"}
	}
	parts := []string{}
	for i, n := range []int{s.Created, s.Updated, s.Unchanged, s.Deleted} {
		parts = append(parts, fmt.Sprintf("%d %s", n, names[i]))
	}
	for _, more := range []struct {
		n    int
		name string
	}{{s.Past, "past"}, {s.Failed, "failed"}, {s.NotTried, "not tried"}} {
		if more.n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", more.n, more.name))
		}
	}
	return strings.Join(parts, ", ")
}

// shownStep is the JSON form of a step.
type shownStep struct {
	ID     string `json:"id"`
	Tenant string `json:"tenant"`
	Action string `json:"action"`
	// Done reports whether the step was executed.
	Done   bool   `json:"done,omitempty"`
	Source string `json:"source,omitempty"`
	// Version is the version seen during planning, or 0 if the job did not exist.
	Version uint64            `json:"version,omitempty"`
	Paused  bool              `json:"paused,omitempty"`
	Changes []manifest.Change `json:"changes,omitempty"`
	Fires   []fire            `json:"fires,omitempty"`
	// MoreRemoved counts removed fire times that are not shown. AtLeast is set if that count is only a lower bound.
	MoreRemoved int    `json:"moreRemoved,omitempty"`
	AtLeast     bool   `json:"atLeast,omitempty"`
	Error       string `json:"error,omitempty"`
}

func (s *step) shown() shownStep {
	out := shownStep{
		ID: s.id(), Tenant: s.tenant(), Action: s.action, Done: s.done, Source: s.source(), Version: s.current.GetVersion(),
		Paused: isPaused(s.current), Changes: s.changes,
	}
	if s.fires != nil {
		out.Fires, out.MoreRemoved, out.AtLeast = s.fires.fires, s.fires.more, s.fires.atLeast
	}
	if s.err != nil {
		out.Error = s.failure()
	}
	return out
}

// printPlanJSON prints a plan, whether executed or not, as one JSON document.
func printPlanJSON(p *output.Printer, plan *plan, dry bool) error {
	shown := []shownStep{}
	for _, s := range plan.steps {
		shown = append(shown, s.shown())
	}
	e := json.NewEncoder(p.Out)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	return e.Encode(map[string]any{"jobs": shown, "dryRun": dry, "summary": plan.summary(dry)})
}

// printSummary prints what an apply has done.
func printSummary(p *output.Printer, plan *plan) error {
	if p.JSON {
		return printPlanJSON(p, plan, false)
	}
	_, err := fmt.Fprintln(p.Out, plan.summary(false).text(false))
	return err
}

// printPlan prints the result of a dry run: the changed fields and upcoming fire times of each job.
func printPlan(p *output.Printer, plan *plan) error {
	if p.JSON {
		return printPlanJSON(p, plan, true)
	}
	for _, s := range plan.steps {
		if err := printPlannedStep(p, s); err != nil {
			return err
		}
	}
	_, err := fmt.Fprintln(p.Out, plan.summary(true).text(true))
	return err
}

func printPlannedStep(p *output.Printer, s *step) error {
	line := s.action + " " + s.id()
	if s.source() != "" {
		line += " (" + s.source() + ")"
	}
	switch {
	case s.action == actionPast:
		line += ": not created because its time has passed"
	case s.action == actionCreate && s.job.Spec.GetStartPaused():
		line += ": the job starts paused"
	case s.action != actionUnchanged && isPaused(s.current):
		line += ": the job is paused and stays paused"
	}
	if err := output.Linef(p.Out, "%s", line); err != nil {
		return err
	}
	var rows [][]string
	for _, change := range s.changes {
		rows = append(rows, []string{"    " + change.Field, orNone(change.Old) + " → " + orNone(change.New)})
	}
	if err := p.Table(rows); err != nil {
		return err
	}
	if s.fires == nil {
		return nil
	}
	return output.Lines(p.Out, s.fires.lines())
}

func orNone(s string) string { return cmp.Or(s, "(none)") }

// marks maps each kind of change to the diff marker that is printed before a fire time.
var marks = map[string]string{"added": "+", "removed": "-", "kept": " "}

func (f *fireChange) lines() []string {
	lines := []string{"    next fires, " + strings.Join(f.zones, " → ")}
	for _, one := range f.fires {
		lines = append(lines, fmt.Sprintf("      %s %s", marks[one.Change], localTime(one.Local)))
	}
	switch {
	case len(f.fires) == 0:
		return append(lines, "        none")
	case f.more > 0 && f.atLeast:
		return append(lines, fmt.Sprintf("      - and more than %d others", f.more))
	case f.more > 0:
		return append(lines, fmt.Sprintf("      - and %d others", f.more))
	}
	return lines
}

// localTime reformats an RFC 3339 time for display, with its weekday.
func localTime(rfc3339 string) string {
	t, err := time.Parse(time.RFC3339Nano, rfc3339)
	if err != nil {
		return rfc3339
	}
	return t.Format("Mon 2006-01-02 15:04:05.999 -07:00")
}
