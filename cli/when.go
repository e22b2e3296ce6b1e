package cli

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// whenFlags lists the flags that hold a time. Each also accepts an offset from the server's clock, such as +5m or -2h.
var whenFlags = []string{"at", "anchor", "start", "end", "after", "before", "since", "until", "from", "to"}

// resolveRelativeTimes replaces the offsets in a command's time flags with absolute times, using the server's clock.
func resolveRelativeTimes(ctx context.Context, c *call) error {
	var now *timestamppb.Timestamp
	for _, flag := range c.Command.Flags {
		name := flag.Names()[0]
		if !slices.Contains(whenFlags, name) || !c.IsSet(name) {
			continue
		}
		away, ok := fromNow(name, c.String(name))
		if !ok {
			continue
		}
		if now == nil {
			clock, err := c.client.GetClock(ctx, &carillonv1.GetClockRequest{})
			if err != nil {
				return fmt.Errorf("read the server's clock for --%s: %w", name, err)
			}
			now = clock.GetTime()
		}
		at := timestamppb.New(now.AsTime().Add(away))
		if at.CheckValid() != nil {
			return usage(c.Context, "--%s: %s is out of range", name, c.String(name))
		}
		if err := c.Set(name, instant(at)); err != nil {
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

// civilText matches a date, or a date and a time, without a UTC offset.
var civilText = regexp.MustCompile(`^\d{4}-\d\d-\d\d([T ]\d\d:\d\d(:\d\d)?)?$`)

// spanFlag reads one end of a range of occurrences. It returns either an absolute time or a local time in the job's time zone.
func spanFlag(c *call, name string) (at *timestamppb.Timestamp, civil string, err error) {
	if !c.IsSet(name) {
		return nil, "", nil
	}
	text := c.String(name)
	if civilText.MatchString(text) {
		return nil, strings.Replace(text, " ", "T", 1), nil
	}
	t, err := userinput.ParseTime(text, "")
	if errors.Is(err, userinput.ErrNotTime) {
		return nil, "", usage(c.Context, "--%s: %q is not an instant such as 2026-01-31T09:00:00Z, a date or local time in the job's time zone such as "+
			"2026-01-31 or 2026-01-31T09:00, or an offset such as -2h", name, text)
	}
	if err != nil {
		return nil, "", usage(c.Context, "--%s: %s", name, err)
	}
	return timestamppb.New(t), "", nil
}
