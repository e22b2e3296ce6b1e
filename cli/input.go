package cli

import (
	"errors"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/input"
)

// defaultInputTimeout is long enough for a pipe whose writer runs a slow query first.
const defaultInputTimeout = 10 * time.Minute

// inputTimeoutFlag belongs to commands that read files and have no overall timeout.
func inputTimeoutFlag() cli.Flag {
	return &cli.DurationFlag{
		Name: "input-timeout", Value: defaultInputTimeout, Usage: "Fail if a file or pipe delivers no data for this `DURATION`; 0 means no timeout",
		Action: func(c *cli.Context, d time.Duration) error {
			if d < 0 {
				return usage(c, "--input-timeout must not be negative, is %s", d)
			}
			return nil
		},
	}
}

// withInputRemedy adds the remedy to an error that --input-timeout has caused.
func withInputRemedy(err error) error {
	if errors.Is(err, input.ErrIdle) {
		return fmt.Errorf("%w; check the program that writes it, or raise --input-timeout", err)
	}
	return err
}
