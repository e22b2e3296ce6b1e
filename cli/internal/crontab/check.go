package crontab

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// checkFiles implements --check. It loads the files as a start would, and prints how each line is understood.
func checkFiles(ctx context.Context, f files, out io.Writer) error {
	t, err := f.load(f.read(ctx), true)
	if err != nil {
		return err
	}
	jobs := slices.Concat(t.scheduled, t.atStart)
	slices.SortFunc(jobs, func(a, b manifest.Job) int { return cmp.Or(cmp.Compare(a.File, b.File), a.Line-b.Line) })
	var lines []string
	for _, job := range jobs {
		line := t.lines[job.Spec.GetId()]
		lines = append(lines, fmt.Sprintf("%s:%d: %s as %s: %s", job.File, job.Line, describeSchedule(job.Spec.GetSchedule()), line.account.name, line.Command))
	}
	return output.Lines(out, append(lines, fmt.Sprintf("No errors. Lines to run: %d.", len(jobs))))
}

func describeSchedule(s *carillonv1.Schedule) string {
	switch {
	case s == nil:
		return "@reboot"
	case s.GetEvery() != nil:
		return "@every " + s.GetEvery().GetInterval().AsDuration().String()
	}
	text := strings.Join(s.GetCron().GetLines(), " and ")
	if weekdays := s.GetCron().GetExclude().GetWeekdays(); weekdays != "" {
		text += " except " + weekdays
	}
	return text + " (" + s.GetCron().GetZone() + ")"
}
