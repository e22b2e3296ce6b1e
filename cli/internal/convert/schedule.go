package convert

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cron"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// schedule converts a cron expression to Carillon's syntax. zone is the time zone that the entry names, if any.
func (c *conversion) schedule(line int, text string, dialect cron.Dialect, zone string) (*carillonv1.Schedule, error) {
	t, err := cron.Translate(text, dialect)
	switch {
	case err != nil:
		return nil, errors.New(withOurFlag(err.Error()))
	case t.Ambiguity != "":
		return nil, errors.New(withOurFlag(t.Ambiguity))
	case t.Interval != 0:
		return every(t.Interval)
	case t.Zone != "" && zone != "" && t.Zone != zone:
		return nil, fmt.Errorf("it names two time zones, %.64q and %.64q; remove one", t.Zone, zone)
	}
	zone = cmp.Or(t.Zone, zone, c.Zone)
	compiled, err := cron.Compile(cron.Spec{Lines: []string{t.Line}, Zone: cmp.Or(zone, "UTC")})
	if err != nil {
		return nil, errors.Unwrap(err)
	}
	if zone == "" {
		c.noteOnce(line, "no time zone is given, so this entry and all others without one run in UTC; if they ran in local time, "+
			"use --zone, such as --zone Europe/Berlin")
	}
	if t.Warning != "" {
		c.note(line, "%s", withOurFlag(t.Warning))
	} else if plain, _ := cron.Translate(t.Line, cron.DialectUnspecified); plain.Ambiguity+plain.Warning != "" {
		// The dialect is known here, so write the expression in a form that the server has no doubt about.
		t.Line = cron.Readable(compiled.Lines()[0])
		if readable, _ := cron.Translate(t.Line, c.Dialect); readable.Warning != "" && c.Dialect == cron.DialectUnspecified {
			c.note(line, "%s", withOurFlag(readable.Warning)) // it restricts both day fields
		}
	}
	return &carillonv1.Schedule{When: &carillonv1.Schedule_Cron{Cron: &carillonv1.Cron{Lines: []string{t.Line}, Zone: cmp.Or(zone, "UTC")}}}, nil
}

// withOurFlag rewrites a message of package cron for the convert command, whose flag has another name.
func withOurFlag(message string) string {
	return strings.Replace(message, "--cron-dialect", "--dialect", 1)
}

func every(interval time.Duration) (*carillonv1.Schedule, error) {
	if interval < time.Second || interval > maxInterval || interval%time.Millisecond != 0 {
		return nil, fmt.Errorf("the interval is %s; it must be 1s to 100 years, in whole milliseconds", interval)
	}
	return &carillonv1.Schedule{When: &carillonv1.Schedule_Every{Every: &carillonv1.Every{Interval: durationpb.New(interval)}}}, nil
}
