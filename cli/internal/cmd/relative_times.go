package cmd

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// ResolveRelativeTimes replaces the offsets in time flags with absolute times, using the server's clock.
func ResolveRelativeTimes(ctx context.Context, c *Call, among ...flags.Flag) error {
	var now *timestamppb.Timestamp
	for _, flag := range among {
		name := flag.Name
		if !flag.Relative || !c.IsSet(name) {
			continue
		}
		away, ok := fromNow(name, c.String(name))
		if !ok {
			continue
		}
		if now == nil {
			clock, err := c.Client.GetClock(ctx, &carillonv1.GetClockRequest{})
			if err != nil {
				return fmt.Errorf("read the server's clock for --%s: %w", name, err)
			}
			now = clock.GetTime()
		}
		at := timestamppb.New(now.AsTime().Add(away))
		if at.CheckValid() != nil {
			return c.Usagef("--%s: %s is out of range", name, c.String(name))
		}
		if err := c.Set(name, cell.Time(at)); err != nil {
			return fmt.Errorf("set --%s: %w", name, err)
		}
	}
	return nil
}

// fromNow parses an offset with a leading sign. The sign is optional for --until, which is always in the future.
func fromNow(flag, value string) (away time.Duration, ok bool) {
	if flag != "until" && !strings.HasPrefix(value, "+") && !strings.HasPrefix(value, "-") {
		return 0, false
	}
	away, err := userinput.ParseDuration(value)
	return away, err == nil
}
