package cli

import (
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/internal/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxPayloadFile bounds how much of a payload file is read. The server enforces and reports its own, lower limit.
const maxPayloadFile = 2 << 20

// specFlags returns the flags for the job fields that create, put and update share.
func specFlags() []cli.Flag {
	when, work, failure := "when:", "work:", "failure:"
	return slices.Concat(scheduleFlags(), []cli.Flag{
		&cli.StringFlag{Name: "queue", Category: work, Usage: "`QUEUE` that receives the job's executions (default: default)"},
		&cli.StringFlag{Name: "catch-up", Category: when, Usage: "Catch-up `POLICY` that selects which missed occurrences run: none, latest or all"},
		&cli.StringFlag{Name: "catch-up-window", Category: when, Usage: "Skip missed occurrences older than this `DURATION`"},
		&cli.Int64Flag{
			Name: "catch-up-per-minute", Category: when, Usage: "With --catch-up all, start at most `N` missed occurrences per minute", DefaultText: "60",
		},
		&cli.StringFlag{
			Name: "overlap", Category: when,
			Usage: "`POLICY` when an earlier execution is unfinished: allow, skip, queue-one, queue-all or cancel-running (default: allow)",
		},
		&cli.BoolFlag{
			Name: "strict-overlap", Category: when, Usage: "Apply --overlap to triggered executions too, and to those of a deleted job with the same ID",
		},
		&cli.Int64Flag{Name: "pause-after-failures", Category: failure, Usage: "Pause the job after `N` consecutive dead letters", DefaultText: "never"},
		&cli.StringFlag{
			Name: "start-deadline", Category: when, Usage: "Expire an execution that has not started within this `DURATION` of its scheduled time",
		},
		&cli.StringFlag{Name: "payload", Category: work, Usage: "Payload `TEXT` to pass to the worker"},
		&cli.StringFlag{Name: "payload-json", Category: work, Usage: "Payload as a `JSON` value, which is validated and compacted"},
		&cli.StringFlag{Name: "payload-file", Category: work, Usage: "Read the payload from `FILE`, or - for standard input"},
		&cli.StringFlag{Name: "payload-ref", Category: work, Usage: "`REFERENCE` to a payload that is stored elsewhere, such as a URL"},
		&cli.StringFlag{Name: "content-type", Category: work, Usage: "Media `TYPE` of the payload"},
		&cli.StringSliceFlag{Name: "header", Category: work, Usage: "Header to pass to the worker, as `KEY=VALUE` or 'Name: value'; repeatable"},
		&cli.StringSliceFlag{Name: "label", Category: work, Usage: "Label for filtering and pause rules, as `KEY=VALUE`; repeatable"},
		&cli.Int64Flag{Name: "priority", Category: work, Usage: "Priority `N`, from 0 (lowest) to 9 (highest)", DefaultText: "5"},
		&cli.Int64Flag{Name: "max-lost", Category: failure, Usage: "Move an execution to the dead letters as poisoned after `N` consecutive lost leases", DefaultText: "3"},
		&cli.StringFlag{Name: "fairness-key", Category: work, Usage: "Fairness `KEY`, such as a customer ID; a queue's workers are shared evenly among keys"},
		&cli.StringFlag{Name: "retention", Category: work, Usage: "Keep finished executions for this `DURATION`"},
		&cli.StringFlag{Name: "lease", Category: failure, Usage: "Lease `DURATION`: how long a worker may go without a heartbeat (default: 30s)"},
		&cli.StringFlag{
			Name: "attempt-timeout", Category: failure,
			Usage: "End an attempt as timed out after this `DURATION`, even if its worker sends heartbeats (default: the queue's, or no limit)",
		},
		&cli.StringFlag{
			Name: "retry-max-elapsed", Category: failure, Usage: "Start no retry later than this `DURATION` after the first attempt began (default: no limit)",
		},
		&cli.Int64Flag{Name: "max-attempts", Category: failure, Usage: "Make at most `N` attempts, including the first", DefaultText: "5"},
		&cli.StringFlag{
			Name: "retry-delay", Category: failure, Usage: "Backoff `DURATION` before the first retry (default: 1s)",
		},
		&cli.Float64Flag{Name: "retry-factor", Category: failure, Usage: "`FACTOR` by which the backoff grows after each attempt", DefaultText: "2"},
		&cli.StringFlag{Name: "retry-max-delay", Category: failure, Usage: "Maximum backoff `DURATION` between attempts (default: 1h, or --retry-delay if that is longer)"},
		&cli.Float64Flag{Name: "retry-jitter", Category: failure, Usage: "`FRACTION` of the backoff that is randomized", DefaultText: "0.1"},
	})
}

// spec builds a JobSpec from specFlags, leaving fields unset if their flags are. was is the current schedule for an update, and
// nil for a new job.
func (p *program) spec(c *cli.Context, was *carillonv1.Schedule) (*carillonv1.JobSpec, error) {
	s := &carillonv1.JobSpec{
		Queue: c.String("queue"), ContentType: c.String("content-type"), PayloadRef: c.String("payload-ref"),
		FairnessKey: c.String("fairness-key"), StrictOverlap: c.Bool("strict-overlap"),
	}
	steps := []func() error{
		func() (err error) { s.Schedule, err = schedule(c, was); return err },
		func() (err error) { s.Retry, err = retry(c); return err },
		func() (err error) { s.Payload, err = p.payload(c); return err },
		func() (err error) { s.Labels, err = pairsFlag(c, "label"); return err },
		func() (err error) { s.Headers, err = p.headersFlag(c); return err },
		func() (err error) { s.Priority, err = uint32Flag(c, "priority"); return err },
		func() (err error) { s.CatchUpWindow, err = durationFlag(c, "catch-up-window"); return err },
		func() (err error) { s.StartDeadline, err = durationFlag(c, "start-deadline"); return err },
		func() (err error) { s.Retention, err = durationFlag(c, "retention"); return err },
		func() (err error) { s.AttemptTimeout, err = durationFlag(c, "attempt-timeout"); return err },
		func() (err error) { s.Lease, err = durationFlag(c, "lease"); return err },
		func() error {
			n, err := parseEnum(c, "catch-up", "CATCH_UP_", carillonv1.CatchUp_value)
			s.CatchUp = carillonv1.CatchUp(n)
			return err
		},
		func() error {
			n, err := parseEnum(c, "overlap", "OVERLAP_", carillonv1.Overlap_value)
			s.Overlap = carillonv1.Overlap(n)
			return err
		},
		func() (err error) { s.CatchUpPerMinute, err = numberFlag(c, "catch-up-per-minute"); return err },
		func() (err error) { s.PauseAfterFailures, err = numberFlag(c, "pause-after-failures"); return err },
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// retry reads the retry policy. It returns nil if none of its flags is set.
func retry(c *cli.Context) (*carillonv1.RetryPolicy, error) {
	set := false
	for _, name := range []string{"max-attempts", "max-lost", "retry-delay", "retry-factor", "retry-max-delay", "retry-jitter", "retry-max-elapsed"} {
		set = set || c.IsSet(name)
	}
	if !set {
		return nil, nil
	}
	attempts, err := uint32Flag(c, "max-attempts")
	if err != nil {
		return nil, err
	}
	r := &carillonv1.RetryPolicy{}
	if attempts != nil {
		if *attempts == 0 {
			return nil, usage(c, "--max-attempts must be at least 1")
		}
		r.MaxAttempts = *attempts
	}
	lost, err := uint32Flag(c, "max-lost")
	if err != nil {
		return nil, err
	}
	if lost != nil {
		if *lost == 0 {
			return nil, usage(c, "--max-lost must be at least 1")
		}
		r.MaxLost = *lost
	}
	if r.FirstDelay, err = durationFlag(c, "retry-delay"); err != nil {
		return nil, err
	}
	if r.MaxDelay, err = durationFlag(c, "retry-max-delay"); err != nil {
		return nil, err
	}
	if r.MaxElapsed, err = durationFlag(c, "retry-max-elapsed"); err != nil {
		return nil, err
	}
	if c.IsSet("retry-factor") {
		if r.FactorThousandths, err = thousandths(c, "retry-factor"); err != nil {
			return nil, err
		}
	}
	if c.IsSet("retry-jitter") {
		n, err := thousandths(c, "retry-jitter")
		if err != nil {
			return nil, err
		}
		r.JitterThousandths = &n
	}
	return r, nil
}

func thousandths(c *cli.Context, name string) (uint32, error) {
	f := c.Float64(name)
	if !(f >= 0 && f <= 1e6) {
		return 0, usage(c, "--%s: %v is out of range", name, f)
	}
	return uint32(f*1000 + 0.5), nil
}

func jsonPayload(c *cli.Context) ([]byte, error) {
	if c.IsSet("payload") || c.IsSet("payload-file") {
		return nil, usage(c, "--payload-json cannot be used together with --payload or --payload-file")
	}
	body, err := userinput.CompactJSON([]byte(c.String("payload-json")))
	switch {
	case err != nil:
		return nil, usage(c, "--payload-json %s; use --payload for text", err)
	case !utf8.Valid(body):
		return nil, usage(c, "--payload-json is not valid UTF-8")
	}
	return body, nil
}

// payload reads --payload, --payload-json or --payload-file. It returns no bytes if none is set.
func (p *program) payload(c *cli.Context) ([]byte, error) {
	if c.IsSet("payload") && c.IsSet("payload-file") {
		return nil, usage(c, "--payload and --payload-file cannot be used together")
	}
	if c.IsSet("payload-json") {
		return jsonPayload(c)
	}
	if !c.IsSet("payload-file") {
		return []byte(c.String("payload")), nil
	}
	name := c.String("payload-file")
	body, err := input.Opener{Stdin: p.stdin, Idle: c.Duration("timeout")}.ReadAll(c.Context, name, maxPayloadFile)
	switch {
	case errors.Is(err, input.ErrTooLong):
		return nil, usage(c, "--payload-file: %s is longer than %d bytes", name, maxPayloadFile)
	case errors.Is(err, input.ErrIdle):
		return nil, fmt.Errorf("--payload-file: %w; check the program that writes it, or raise --timeout", err)
	case err != nil:
		return nil, fmt.Errorf("--payload-file: %w", err)
	}
	return body, nil
}
