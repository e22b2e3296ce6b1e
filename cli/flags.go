package cli

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/userinput"
)

// durationFlag reads a flag that holds a duration. It returns nil if the flag is not set.
func durationFlag(c *cli.Context, name string) (*durationpb.Duration, error) {
	if !c.IsSet(name) {
		return nil, nil
	}
	d, err := userinput.ParseDuration(c.String(name))
	if err != nil {
		return nil, usage(c, "--%s: %s", name, err)
	}
	return durationpb.New(d), nil
}

// instantFlag reads a flag that holds an instant. It returns nil if the flag is not set.
func instantFlag(c *cli.Context, name string) (*timestamppb.Timestamp, error) {
	return timeFlag(c, name, "", userinput.ParseTime)
}

// timeFlag is instantFlag for a time that may be local to zone.
func timeFlag(c *cli.Context, name, zone string, parse func(text, zone string) (time.Time, error)) (*timestamppb.Timestamp, error) {
	if !c.IsSet(name) {
		return nil, nil
	}
	text := c.String(name)
	t, err := parse(text, zone)
	switch takesOffset := slices.Contains(whenFlags, name); {
	case err == nil:
		return timestamppb.New(t), nil
	case !errors.Is(err, userinput.ErrNotTime):
	case !takesOffset:
		err = notInstant(text)
	case strings.HasPrefix(text, "+") || strings.HasPrefix(text, "-"):
		_, invalid := userinput.ParseDuration(text) // a valid offset has already been resolved
		err = cmp.Or(invalid, err)
	default:
		err = fmt.Errorf("%w, or a duration from now such as +90m or -2h", notInstant(text))
	}
	return nil, usage(c, "--%s: %s", name, err)
}

func parseInstant(s string) (*timestamppb.Timestamp, error) {
	t, err := userinput.ParseTime(s, "")
	if errors.Is(err, userinput.ErrNotTime) {
		return nil, notInstant(s)
	}
	if err != nil {
		return nil, err
	}
	return timestamppb.New(t), nil
}

func notInstant(s string) error {
	return fmt.Errorf("%q is not an instant such as 2026-01-31T09:00:00Z or 2026-01-31T10:00:00+01:00", s)
}

// optionalNumber is the value of a flag whose number may be left out: --flag, --flag 3, --flag=3.
type optionalNumber struct{ text string }

// Set implements cli.Generic. Package flag passes "true" when no value is given. Validation is left to optionalFlag, because
// package flag would report an error here as an invalid boolean.
func (o *optionalNumber) Set(s string) error {
	o.text = s
	return nil
}

func (o *optionalNumber) String() string { return o.text }

// optionalFlag reads a flag whose number is optional. It returns 0 if the flag is absent, and fallback if it has no number.
func optionalFlag(c *cli.Context, name string, fallback uint32) (uint32, error) {
	if !c.IsSet(name) {
		return 0, nil
	}
	text := c.Generic(name).(*optionalNumber).text
	if text == "true" {
		return fallback, nil
	}
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return 0, usage(c, "--%s: %q is not a number", name, text)
	}
	return uint32(n), nil
}

// IsBoolFlag tells package flag that the value may be missing.
func (o *optionalNumber) IsBoolFlag() bool { return true }

// uint32Flag reads a flag that holds a number. It returns nil if the flag is not set.
func uint32Flag(c *cli.Context, name string) (*uint32, error) {
	if !c.IsSet(name) {
		return nil, nil
	}
	n := c.Int64(name)
	if n < 0 || n > 1<<32-1 {
		return nil, usage(c, "--%s: %d is out of range", name, n)
	}
	return new(uint32(n)), nil
}

// numberFlag reads a flag that holds a number. It returns 0 if the flag is not set.
func numberFlag(c *cli.Context, name string) (uint32, error) {
	n, err := uint32Flag(c, name)
	if n == nil {
		return 0, err
	}
	return *n, nil
}

// uint32sFlag reads a repeated number flag. The parser has already rejected values that are too large.
func uint32sFlag(c *cli.Context, name string) (list []uint32) {
	for _, n := range c.UintSlice(name) {
		list = append(list, uint32(n))
	}
	return list
}

// expectedFlag returns --expected-version, which makes a change conditional on the current version.
func expectedFlag() cli.Flag {
	return &cli.Uint64Flag{
		Name: "expected-version", Usage: "Fail unless the current version is `VERSION`", DefaultText: "any",
	}
}
