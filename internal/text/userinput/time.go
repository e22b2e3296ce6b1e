package userinput

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
)

// ErrNotTime is wrapped by the error for a text that has none of the forms of a time.
var ErrNotTime = errors.New("is not an RFC 3339 time such as 2026-01-31T09:00:00Z or 2026-01-31T10:00:00+01:00")

// timeText has these groups: date, hour, minute, seconds with their fraction, UTC offset, and a zone in brackets or after a space.
var timeText = regexp.MustCompile(`^(\d{4}-\d\d-\d\d)(?:[Tt ](\d\d?):(\d\d)(:\d\d(?:[.,]\d+)?)? ?([Zz]|[+-]\d\d(?::?\d\d)?)?)?` +
	`(?: ?\[([A-Za-z][\w/+-]*)\]| ([A-Za-z][\w/+-]*))?$`)

// ParseTime parses a time in RFC 3339 or a common variation of it: with a space for the T, without seconds, or with an offset such
// as +0100. A local time needs a time zone, either after it ("2027-01-05 09:00 Europe/Berlin", also in brackets) or in zone. A
// date means its midnight. A local time that daylight saving time skips or repeats is an error.
//
// A time with an offset does not depend on zone, which may be empty.
func ParseTime(text, zone string) (time.Time, error) {
	if t, err := time.Parse(time.RFC3339Nano, text); err == nil {
		return t, nil
	}
	var parts []string
	if len(text) <= maxValueBytes {
		parts = timeText.FindStringSubmatch(strings.TrimSpace(text))
	}
	if parts == nil {
		return time.Time{}, fmt.Errorf("%q %w", shorten(text), ErrNotTime)
	}
	clock := cmp.Or(parts[2], "00") + ":" + cmp.Or(parts[3], "00") + cmp.Or(parts[4], ":00")
	offset, ownZone := parts[5], parts[6]+parts[7]
	t, err := time.Parse(time.RFC3339Nano, parts[1]+"T"+clock+fullOffset(offset))
	switch {
	case err != nil:
		return time.Time{}, valueError(text, "is not a valid date and time; the order is year, month, day, and hours go from 0 to 23")
	case ownZone != "" && !strings.Contains(ownZone, "/") && ownZone != "UTC" && ownZone != "GMT":
		return time.Time{}, valueError(text, "ends in %s, which does not identify a time zone; use an offset such as +01:00 or a name such as Europe/Berlin", ownZone)
	case offset != "":
		return t, checkOffset(text, t, ownZone)
	case ownZone == "" && zone == "":
		return time.Time{}, valueError(text, "has no time zone; add Z for UTC, an offset such as +01:00, or a zone such as Europe/Berlin")
	}
	return inZone(text, t, cmp.Or(ownZone, zone))
}

// ParseEnd is ParseTime for the inclusive end of a range, where a date means the last millisecond of that day.
func ParseEnd(text, zone string) (time.Time, error) {
	var parts []string
	if len(text) <= maxValueBytes {
		parts = timeText.FindStringSubmatch(strings.TrimSpace(text))
	}
	if parts == nil || parts[2] != "" {
		return ParseTime(text, zone)
	}
	// Daylight saving time can skip or repeat midnight, but not noon.
	noon, err := ParseTime(parts[1]+" 12:00"+strings.TrimPrefix(parts[0], parts[1]), zone)
	if err != nil {
		_, asWritten := ParseTime(text, zone)
		return time.Time{}, cmp.Or(asWritten, err)
	}
	in, err := loadZone(text, cmp.Or(parts[6]+parts[7], zone))
	if err != nil {
		return time.Time{}, err
	}
	local, _ := in.Local(noon)
	nextDay, _ := in.Instants(local + 12*60*60)
	return withOffset(nextDay.Add(-time.Millisecond), in), nil
}

// ParseAt parses the time of a one-shot schedule. There, zone has no other purpose, so an offset that contradicts it is an error.
func ParseAt(text, zone string) (time.Time, error) {
	t, err := ParseTime(text, zone)
	if err != nil {
		return t, err
	}
	return t, checkOffset(text, t, zone)
}

// fullOffset returns an offset as RFC 3339 spells it, and Z for none.
func fullOffset(offset string) string {
	switch len(offset) {
	case len("+01"):
		return offset + ":00"
	case len("+0100"):
		return offset[:3] + ":" + offset[3:]
	case len("+01:00"):
		return offset
	}
	return "Z"
}

func loadZone(text, name string) (*cron.Zone, error) {
	zone, err := cron.LoadZone(name)
	if err != nil {
		return nil, valueError(text, "cannot be converted: %v", err)
	}
	return zone, nil
}

// checkOffset verifies that the offset of t is the one that the named zone, if any, has at that time.
func checkOffset(text string, t time.Time, name string) error {
	if name == "" {
		return nil
	}
	zone, err := loadZone(text, name)
	if err != nil {
		return err
	}
	if given, actual := t.Format("-07:00"), withOffset(t, zone).Format("-07:00"); given != actual {
		return valueError(text, "has the offset %s, but %s is at %s then; give either the offset or the zone", given, name, actual)
	}
	return nil
}

// inZone returns the instant at which the named zone's clocks show wall, which is a local time labelled as UTC.
func inZone(text string, wall time.Time, name string) (time.Time, error) {
	zone, err := loadZone(text, name)
	if err != nil {
		return time.Time{}, err
	}
	if wall.Year() < cron.FirstYear || wall.Year() > cron.LastYear {
		return time.Time{}, valueError(text, "is outside the years %d to %d of the time zone data; give an offset such as +01:00", cron.FirstYear, cron.LastYear)
	}
	civil := cron.Civil(wall.Unix())
	first, last := zone.Instants(civil)
	if shown, _ := zone.Local(first); shown != civil {
		return time.Time{}, valueError(text, "does not exist in %s, because daylight saving time skips it; the next time that exists is %s",
			name, withOffset(first, zone).Format(time.RFC3339))
	}
	if !first.Equal(last) {
		return time.Time{}, valueError(text, "occurs twice in %s, because daylight saving time repeats it; write %s or %s",
			name, withOffset(first, zone).Format(time.RFC3339), withOffset(last, zone).Format(time.RFC3339))
	}
	return withOffset(first.Add(time.Duration(wall.Nanosecond())), zone), nil
}

// withOffset returns t with the UTC offset that zone has at t.
func withOffset(t time.Time, zone *cron.Zone) time.Time {
	_, offset := zone.Local(t)
	return t.In(time.FixedZone("", offset))
}
