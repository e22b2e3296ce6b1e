package flags

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// This file has the flags and the text of a retry policy, which jobs and queues share.

// RetryPolicy returns the flags for a message's field "retry", under a heading of the help.
func RetryPolicy(category string) []Flag {
	return []Flag{
		String("retry-max-elapsed", "Start no retry later than this `DURATION` after the first attempt began (default: no limit)").
			In(category).Sets("retry.max_elapsed"),
		Bool("strict-max-elapsed", "If false, a retry that was due within --retry-max-elapsed may start later").
			DefaultText("true").In(category).Sets("retry.strict_max_elapsed"),
		Int64("max-attempts", "Make at most `N` attempts, including the first").
			DefaultText("20").In(category).Sets("retry.max_attempts").ReadWith(ReadPositive),
		String("retry-delay", "Backoff `DURATION` before the first retry (default: 1s)").In(category).Sets("retry.first_delay"),
		Float("retry-factor", "`FACTOR` by which the backoff grows after each attempt").
			DefaultText("2").In(category).Sets("retry.factor_thousandths").ReadWith(readThousandths),
		String("retry-max-delay", "Maximum backoff `DURATION` between attempts (default: 10m, or --retry-delay if that is longer)").
			In(category).Sets("retry.max_delay"),
		Float("retry-jitter", "`FRACTION` of the backoff that is randomized").
			DefaultText("0.1").In(category).Sets("retry.jitter_thousandths").ReadWith(readThousandths),
		Int64("max-lost", "Move an execution to the dead letters as poisoned after `N` consecutive lost leases").
			DefaultText("3").In(category).Sets("retry.max_lost").ReadWith(ReadPositive),
	}
}

func readThousandths(c *cli.Context, name string) (any, error) {
	f := c.Float64(name)
	if !(f >= 0 && f <= 1e6) {
		return nil, exit.Usagef(c, "--%s: %v is out of range", name, f)
	}
	return uint32(f*1000 + 0.5), nil
}

// RetryText describes a policy in a table cell, or returns "" for nil.
func RetryText(r *carillonv1.RetryPolicy) string {
	if r == nil {
		return ""
	}
	text := ""
	if r.GetMaxAttempts() > 0 { // a step's policy has only the fields that it sets
		text = fmt.Sprintf("%d attempts", r.GetMaxAttempts())
	}
	if r.GetFirstDelay() != nil {
		text += ", first after " + cell.Duration(r.GetFirstDelay())
	}
	if f := r.GetFactorThousandths(); f > 0 {
		text += fmt.Sprintf(", times %g", float64(f)/1000)
	}
	if r.GetMaxDelay() != nil {
		text += ", at most " + cell.Duration(r.GetMaxDelay())
	}
	if r.GetMaxElapsed() != nil {
		text += ", all within " + cell.Duration(r.GetMaxElapsed())
		if r.StrictMaxElapsed != nil && !*r.StrictMaxElapsed {
			text += " (not strict)"
		}
	}
	return strings.TrimPrefix(text, ", ")
}

// MergeRetry returns a copy of base with the settings of given. base may be nil.
func MergeRetry(base, given *carillonv1.RetryPolicy) *carillonv1.RetryPolicy {
	merged := &carillonv1.RetryPolicy{}
	proto.Merge(merged, base)
	for field, value := range given.ProtoReflect().Range {
		merged.ProtoReflect().Set(field, value)
	}
	return merged
}
