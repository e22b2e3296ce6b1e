package cli

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/internal/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// limitsFlags returns the flags that set a queue's concurrency limits and rate limits.
func limitsFlags() []cli.Flag {
	const perShard = " and shard; exact if the key's job IDs share a {tag}"
	return []cli.Flag{
		&cli.Int64Flag{Name: "concurrency", Usage: "Concurrency limit: run at most `N` executions at once across the cluster; 0 means no limit"},
		rateFlag(),
		&cli.Int64Flag{Name: "key-concurrency", Usage: "Run at most `N` executions at once per fairness key" + perShard + "; 0 means no limit"},
		&cli.StringFlag{Name: "key-rate", Usage: "Limit execution starts to this `RATE` per fairness key" + perShard},
	}
}

func rateFlag() cli.Flag {
	return &cli.StringFlag{Name: "rate", Usage: "Rate limit: start executions at no more than this `RATE` across the cluster, such as 100/s or 500/1h; 0 means no limit"}
}

// readRate reads a rate such as 100/s or 5/10m. It returns nil if the flag is absent or 0, which means no limit.
func readRate(c *cli.Context, flag string) (*carillonv1.Rate, error) {
	text := c.String(flag)
	if text == "" || text == "0" {
		return nil, nil
	}
	rate, err := userinput.ParseRate(text)
	if err != nil {
		return nil, usage(c, "--%s: %v", flag, err)
	}
	return rate, nil
}

func rateText(r *carillonv1.Rate) string {
	if r == nil {
		return "any"
	}
	per := length(r.GetPer())
	if rest, one := strings.CutPrefix(per, "1"); one && strings.Trim(rest, "0123456789.") == rest {
		per = rest
	}
	return fmt.Sprintf("%d/%s", r.GetStarts(), per)
}

func concurrencyText(n uint32) string {
	if n == 0 {
		return "any"
	}
	return fmt.Sprint(n)
}

// perShard appends the scope of a fairness key's limit to text if the limit is set.
func perShard(text string, set bool) string {
	if !set {
		return text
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
	return orDash(strings.Join(set, ","))
}

// tenantLimitsText lists a tenant's rate limit and quota under the names of their flags.
func tenantLimitsText(t *carillonv1.Tenant) string {
	var set []string
	if r := t.GetStartRate(); r != nil {
		set = append(set, "rate="+rateText(r))
	}
	if n := t.GetMaxPendingJobs(); n > 0 {
		set = append(set, fmt.Sprint("max-pending=", n))
	}
	if n := t.GetMaxReadyExecutions(); n > 0 {
		set = append(set, fmt.Sprint("max-ready=", n))
	}
	if n := t.GetMaxStoredBytes(); n > 0 {
		set = append(set, "max-stored="+sizeText(n))
	}
	return orDash(strings.Join(set, ","))
}
