package cli

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// loadBarWidth is the length of the longest bar, in characters.
const loadBarWidth = 40

var loadExamples = map[string]string{
	"carillon jobs load": `# Show how many runs fall due during the next 24 hours.
		carillon jobs load
		# Look for spikes in the mail queue during the next week.
		carillon jobs load --queue mail --horizon 7d --bucket 6h`,
}

// loadCommands returns jobs load.
func (p *program) loadCommands() []*cli.Command {
	return []*cli.Command{p.clientCommand(cli.Command{
		Name: "load", Usage: "Chart how many runs fall due over the next hours or days",
		Description: "Counts one-shot jobs, retries and every occurrence of recurring jobs, except those that fall due during a pause.\n" +
			"A large tenant is counted for up to half of --timeout. If that is not enough, the chart is an estimate and says so.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "queue", Usage: "Count only runs in this `QUEUE`"},
			&cli.StringFlag{Name: "horizon", Usage: "Look ahead for this `DURATION`, at most 14d (default: 24h)"},
			&cli.StringFlag{Name: "bucket", Usage: "`DURATION` of each bar, in whole minutes (default: a round one that gives at most about 48 bars)"},
		},
	}, p.showLoad)}
}

func (p *program) showLoad(ctx context.Context, c *call) error {
	req := &carillonv1.GetUpcomingLoadRequest{Tenant: c.tenant, Queue: c.String("queue")}
	var err error
	if req.Horizon, err = durationFlag(c.Context, "horizon"); err != nil {
		return err
	}
	if req.BucketWidth, err = durationFlag(c.Context, "bucket"); err != nil {
		return err
	}
	// Each call continues the server's count.
	var res *carillonv1.GetUpcomingLoadResponse
	for began := time.Now(); res == nil || !isExact(res) && time.Since(began) < c.Duration("timeout")/2; {
		if res, err = c.client.GetUpcomingLoad(ctx, req); err != nil {
			return err
		}
	}
	if err := c.print.message(res, func() [][]string { return loadRows(res.GetBuckets()) }); err != nil {
		return err
	}
	if !c.print.json {
		fmt.Fprintf(p.stdout, "\n%s\n", loadSummary(res.GetBuckets()))
	}
	if !isExact(res) {
		what := "are an estimate"
		if res.GetAccuracy() == carillonv1.LoadAccuracy_LOAD_ACCURACY_PARTIAL {
			what = "are probably too low"
		}
		p.warn("the numbers %s, because only %d of %d shards were counted; repeat the command within a minute or raise --timeout",
			what, res.GetCountedShards(), res.GetTotalShards())
	}
	return nil
}

func isExact(res *carillonv1.GetUpcomingLoadResponse) bool {
	return res.GetAccuracy() == carillonv1.LoadAccuracy_LOAD_ACCURACY_EXACT
}

func loadRows(buckets []*carillonv1.LoadBucket) [][]string {
	most := uint64(1)
	for _, b := range buckets {
		most = max(most, b.GetOneShot()+b.GetRecurring())
	}
	// Lengths are rounded up, so that no run is invisible.
	length := func(runs uint64) int { return int((runs*loadBarWidth + most - 1) / most) }
	rows := [][]string{{"FROM", "RECURRING", "ONE-SHOT", "BUSIEST MINUTE", "RUNS (# recurring, + one-shot)"}}
	for _, b := range buckets {
		peak := "-"
		if b.GetPeakMinuteRuns() > 0 {
			peak = fmt.Sprintf("%d at %s", b.GetPeakMinuteRuns(), b.GetPeakMinute().AsTime().Format("15:04"))
		}
		recurring := length(b.GetRecurring())
		bar := strings.Repeat("#", recurring) + strings.Repeat("+", length(b.GetRecurring()+b.GetOneShot())-recurring)
		rows = append(rows, []string{
			instant(b.GetStartTime()), strconv.FormatUint(b.GetRecurring(), 10), strconv.FormatUint(b.GetOneShot(), 10), peak, bar,
		})
	}
	return rows
}

func loadSummary(buckets []*carillonv1.LoadBucket) string {
	var total uint64
	var peak *carillonv1.LoadBucket
	for _, b := range buckets {
		total += b.GetOneShot() + b.GetRecurring()
		if b.GetPeakMinuteRuns() > peak.GetPeakMinuteRuns() {
			peak = b
		}
	}
	if peak == nil {
		return "No runs were found in this time."
	}
	return fmt.Sprintf("Runs in total: %d. The busiest minute is %s, with %d.", total, instant(peak.GetPeakMinute()), peak.GetPeakMinuteRuns())
}
