package jobs

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// loadBarWidth is the length of the longest bar, in characters.
const loadBarWidth = 40

func loadCommand() *cmd.Command {
	return &cmd.Command{
		Name: "load", Usage: "Chart how many runs fall due over the next hours or days",
		Description: "Counts one-shot jobs, retries and every occurrence of recurring jobs, except those that fall due during a pause.\n" +
			"A large tenant is counted for up to half of --timeout. If that is not enough, the chart is an estimate and says so.",
		Examples: `# Show how many runs fall due during the next 24 hours.
			carillon jobs load
			# Look for spikes in the mail queue during the next week.
			carillon jobs load --queue mail --horizon 7d --bucket 6h`,
		Flags: []flags.Flag{
			flags.String("queue", "Count only runs in this `QUEUE`"),
			flags.String("horizon", "Look ahead for this `DURATION`, at most 14d (default: 24h)").Sets("horizon"),
			flags.String("bucket", "`DURATION` of each bar, in whole minutes (default: a round one that gives at most about 48 bars)").Sets("bucket_width"),
		},
		Action: cmd.Remote(showLoad),
	}
}

func showLoad(ctx context.Context, c *cmd.Call) error {
	req := &carillonv1.GetUpcomingLoadRequest{Tenant: c.Tenant, Queue: c.String("queue")}
	var err error
	if req.Horizon, err = flags.ReadDuration(c.Context, "horizon"); err != nil {
		return err
	}
	if req.BucketWidth, err = flags.ReadDuration(c.Context, "bucket"); err != nil {
		return err
	}
	// Each call continues the server's count.
	var res *carillonv1.GetUpcomingLoadResponse
	for began := time.Now(); res == nil || !isExact(res) && time.Since(began) < c.Duration("timeout")/2; {
		if res, err = c.Client.GetUpcomingLoad(ctx, req); err != nil {
			return err
		}
	}
	if err := c.Print.Message(res, loadRows(res.GetBuckets())); err != nil {
		return err
	}
	if !c.Print.JSON {
		fmt.Fprintf(c.Print.Out, "\n%s\n", loadSummary(res.GetBuckets()))
	}
	if !isExact(res) {
		what := "are an estimate"
		if res.GetAccuracy() == carillonv1.LoadAccuracy_LOAD_ACCURACY_PARTIAL {
			what = "are probably too low"
		}
		c.Print.Warnf("the numbers %s, because only %d of %d shards were counted; repeat the command within a minute or raise --timeout",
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
			cell.Time(b.GetStartTime()), strconv.FormatUint(b.GetRecurring(), 10), strconv.FormatUint(b.GetOneShot(), 10), peak, bar,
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
	return fmt.Sprintf("Runs in total: %d. The busiest minute is %s, with %d.", total, cell.Time(peak.GetPeakMinute()), peak.GetPeakMinuteRuns())
}
