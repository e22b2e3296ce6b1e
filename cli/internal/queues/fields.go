package queues

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// keyScope says in the help where the limit of a fairness key applies.
const keyScope = " and shard; cluster-wide with --exact-key-limits"

// queueFields are the flags for the fields that Queue and QueuePatch share.
var queueFields = slices.Concat([]flags.Flag{
	flags.String("dead-retention", "Keep dead letters for this `DURATION` (default: until they are purged)").Sets("dead_retention"),
	flags.String("shed-after", "Load shedding: reject new work once a ready execution has waited for this `DURATION`"),
	flags.String("attempt-timeout", "End an attempt after this `DURATION`, unless its job has an attempt timeout of its own").
		Sets("attempt_timeout"),
	retentionFlag,
	labelsFlag,
	flags.String("weights", "Ten comma-separated `WEIGHTS` that divide the workers among priorities 0 to 9").
		Sets("priority_shares.weights").ReadWith(readWeights),
	flags.Bool("strict", "Use strict priority instead of weights: the highest priority runs first").Sets("priority_shares.strict"),
	flags.Int64("floor", "With --strict, the `PERCENT` of starts guaranteed to each lower priority, from 1 to 10").
		DefaultText("1").Sets("priority_shares.floor_percent"),
	flags.Int64("concurrency", "Concurrency limit: run at most `N` executions at once across the cluster; 0 means no limit").Sets("concurrency"),
	rateFlag,
	flags.Int64("key-concurrency", "Run at most `N` executions at once per fairness key"+keyScope+"; 0 means no limit").Sets("key_concurrency"),
	flags.String("key-rate", "Limit execution starts to this `RATE` per fairness key"+keyScope).Sets("key_start_rate").ReadWith(readRate),
	flags.Bool("exact-key-limits", "Keep the new jobs of each fairness key in one shard, so that its limits hold cluster-wide").Sets("exact_key_limits"),
}, flags.RetryPolicy("retry policy, for the settings that a job omits:"))

func showQueue(c *cmd.Call, q *carillonv1.Queue, pending []uint32) error {
	rows := [][]string{{"name", q.GetName()}, {"paused", pausedText(q.GetPaused(), q.GetPauseReason())}}
	if q.GetPaused() {
		rows = append(rows, PauseRows(q.GetPausedBy(), q.GetPauseUntil(), q.GetResumeRule())...)
	}
	if q.GetDraining() {
		rows = append(rows, []string{"draining", "yes"})
		if q.GetBacklog() != nil {
			rows = append(rows, []string{"left", leftText(q.GetBacklog())})
		}
	}
	if q.GetExactKeyLimits() {
		rows = append(rows, []string{"exact key limits", "yes"})
	}
	return c.Print.Change(q, slices.Concat(rows, countRows(q.GetBacklog()), [][]string{
		{"retention", cell.Duration(q.GetRetention())}, {"dead retention", cell.Duration(q.GetDeadRetention())},
		{"priority shares", sharesText(q.GetPriorityShares())},
		{"concurrency", concurrencyText(q.GetConcurrency())}, {"start rate", rateText(q.GetStartRate())},
		{"concurrency of a key", withKeyScope(q, concurrencyText(q.GetKeyConcurrency()), q.GetKeyConcurrency() > 0)},
		{"start rate of a key", withKeyScope(q, rateText(q.GetKeyStartRate()), q.GetKeyStartRate() != nil)},
		{"shed after", cell.Duration(q.GetShedAfter())}, {"attempt timeout", cell.Duration(q.GetAttemptTimeout())},
		{"retry", cell.OrDash(flags.RetryText(q.GetRetry()))},
		{"labels", cell.OrDash(cell.Pairs(q.GetLabels()))}, {"version", fmt.Sprint(q.GetVersion())},
		{"created", cell.Time(q.GetCreateTime())}, {"updated", cell.Time(q.GetUpdateTime())},
	}), pending)
}

func readWeights(c *cli.Context, name string) (any, error) {
	var weights []uint32
	for text := range strings.SplitSeq(c.String(name), ",") {
		w, err := strconv.ParseUint(strings.TrimSpace(text), 10, 32)
		if err != nil {
			return nil, exit.Usagef(c, "--%s: %q is not a number; give ten comma-separated weights, for priorities 0 to 9", name, text)
		}
		weights = append(weights, uint32(w))
	}
	return weights, nil
}

func sharesText(s *carillonv1.PriorityShares) string {
	switch {
	case s == nil:
		return "default weights"
	case s.GetStrict():
		return fmt.Sprintf("strict, %d%% for each lower priority", s.GetFloorPercent())
	}
	return "weights " + strings.Trim(strings.Join(strings.Fields(fmt.Sprint(s.GetWeights())), ","), "[]")
}

func concurrencyText(n uint32) string {
	if n == 0 {
		return "any"
	}
	return fmt.Sprint(n)
}

// withKeyScope appends the scope of a fairness key's limit to text if the limit is set.
func withKeyScope(q *carillonv1.Queue, text string, set bool) string {
	if !set {
		return text
	}
	if q.GetExactKeyLimits() {
		return text + " cluster-wide"
	}
	return text + " per shard; cluster-wide if the key's job ids share a {tag}"
}

// queueLimitsText lists a queue's limits under the names of their flags.
func queueLimitsText(q *carillonv1.Queue) string {
	var set []string
	if n := q.GetConcurrency(); n > 0 {
		set = append(set, fmt.Sprint("concurrency=", n))
	}
	if r := q.GetStartRate(); r != nil {
		set = append(set, "rate="+rateText(r))
	}
	if n := q.GetKeyConcurrency(); n > 0 {
		set = append(set, fmt.Sprint("key-concurrency=", n))
	}
	if r := q.GetKeyStartRate(); r != nil {
		set = append(set, "key-rate="+rateText(r))
	}
	if q.GetExactKeyLimits() {
		set = append(set, "exact-key-limits")
	}
	return cell.OrDash(strings.Join(set, ","))
}
