package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxContradictions is the number of consecutive responses without the switchover after which it counts as reversed. Fewer may come
// from a node that has not seen the request yet.
const maxContradictions = 20

func switchoverCommand() *cmd.Command {
	return &cmd.Command{
		Name: "switchover", Usage: "Move the home to the other region without losing anything",
		Description: "Both regions must be running, with at least three nodes each. Jobs keep running and leases stay valid. If the\n" +
			"command is interrupted, the switchover continues; repeat the command to follow it, or name the other region\n" +
			"to reverse it. The exit code is 1 if someone else reverses it.",
		Examples: `# Make us the home.
			carillon region switchover --to us`,
		Flags: []flags.Flag{
			flags.String("to", "`REGION` that becomes the home").Required(),
			flags.Bool("no-wait", "Return once the switchover has started"),
		},
		Action: cmd.Remote(switchOver), Timeout: connection.PollTimeout,
	}
}

func switchOver(ctx context.Context, c *cmd.Call) error {
	res, err := c.Client.SwitchOver(ctx, &carillonv1.SwitchOverRequest{To: c.String("to")})
	if err != nil {
		return err
	}
	if res.Regions.GetSwitchover() != nil && !c.Bool("no-wait") {
		res.Regions, err = followSwitchover(ctx, c, res.Regions)
	}
	return errors.Join(c.Print.Message(res, summaryLines(res.Regions)), err)
}

// followSwitchover prints the progress of the switchover in r until it ends. It returns the last known state, even with an error.
// The client's retries carry it through the nodes' restarts.
func followSwitchover(ctx context.Context, c *cmd.Call, r *carillonv1.Regions) (*carillonv1.Regions, error) {
	to, from := r.Switchover.To, r.Home
	if from == to {
		from = r.Standby
	}
	reverse := "carillon region switchover " + output.ShellWords("--to", from)
	if err := c.Print.Notef("Ctrl-C does not stop the switchover. To reverse it, run: %s", reverse); err != nil {
		return r, err
	}
	progress := progress{notices: c.Print.Notices}
	for contradictions := 0; contradictions < maxContradictions; {
		if err := progress.show(switchoverText(r.Switchover)); err != nil {
			return r, err
		}
		next, err := pollRegions(ctx, c)
		switch {
		case err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded):
			return r, connection.NotDone("the switchover", progress.shown)
		case err != nil:
			return r, exit.WithProgress(err, "the switchover continues on the server; to reverse it, run: %s", reverse)
		case next.GetEpoch() < r.Epoch: // the node is behind
		case next.GetSwitchover().GetTo() == to:
			r, contradictions = next, 0
		case next.GetSwitchover() == nil && next.GetHome() == to:
			return next, nil
		case next.GetCopyTime() == nil:
			if contradictions++; contradictions == maxContradictions {
				r = next
			}
		}
	}
	return r, fmt.Errorf("the switchover to %s was reversed by someone else", to)
}

// pollRegions returns the regions after one interval.
func pollRegions(ctx context.Context, c *cmd.Call) (*carillonv1.Regions, error) {
	if err := connection.Sleep(ctx, connection.PollInterval); err != nil {
		return nil, err
	}
	res, err := c.Client.GetRegions(ctx, &carillonv1.GetRegionsRequest{})
	return res.GetRegions(), err
}

func switchoverText(s *carillonv1.Switchover) string {
	return fmt.Sprintf("switchover to %s: %s", s.GetTo(), statename.Switchover(s))
}

// progress prints a line whenever the state of a long operation changes.
type progress struct {
	notices output.Notices
	shown   string
}

func (p *progress) show(text string) error {
	if text == p.shown {
		return nil
	}
	p.shown = text
	return p.notices.Notef("%s", text)
}
