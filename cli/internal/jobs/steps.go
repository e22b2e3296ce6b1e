package jobs

import (
	"errors"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/jobfiles"
	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// readSteps reads the file that a flag names.
func readSteps(c *cli.Context, name string) (any, error) {
	steps, err := manifest.ReadSteps(c.Context, c.String(name), manifest.Options{Stdin: c.App.Reader, IdleTimeout: c.Duration("timeout")})
	if faults, ok := errors.AsType[manifest.Faults](err); ok {
		return nil, &jobfiles.FilesError{Faults: faults}
	} else if err != nil {
		return nil, fmt.Errorf("--%s: %w", name, err)
	}
	return steps, nil
}

// stepRows returns a row for each step of a workflow, with the fields that it sets.
func stepRows(steps []*carillonv1.Step) (rows [][]string) {
	for _, s := range steps {
		var parts []string
		if len(s.GetAfter()) == 0 {
			parts = append(parts, "at the start")
		}
		for _, field := range cell.PresentRows([][]string{
			{"after", strings.Join(s.GetAfter(), ", ")},
			{"when", shownIf(s.GetWhen() > client.WhenSucceeded, statename.Of(s.GetWhen()))},
			{"for each of", s.GetForEach()},
			{"parallelism", shownIf(s.GetParallelism() > 0, s.GetParallelism())},
			{"payload from", strings.Join(s.GetPayloadFrom(), ", ")},
			{"queue", s.GetQueue()},
			{"priority", shownIf(s.Priority != nil, s.GetPriority())},
			{"payload", cell.Data(s.GetPayload())},
			{"content type", s.GetContentType()},
			{"headers", cell.Pairs(s.GetHeaders())},
			{"starts", shownIf(s.GetAtMostOnce(), "at most once")},
			{"retry", flags.RetryText(s.GetRetry())},
			{"lease", cell.Duration(s.GetLease())},
			{"attempt timeout", cell.Duration(s.GetAttemptTimeout())},
		}) {
			parts = append(parts, strings.Join(field, " "))
		}
		rows = append(rows, []string{"step " + s.GetName(), strings.Join(parts, "; ")})
	}
	return rows
}
