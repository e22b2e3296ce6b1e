package flags

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
)

// ReadDuration reads a flag that holds a duration. It returns nil if the flag is not set.
func ReadDuration(c *cli.Context, name string) (*durationpb.Duration, error) {
	if !c.IsSet(name) {
		return nil, nil
	}
	d, err := userinput.ParseDuration(c.String(name))
	if err != nil {
		return nil, exit.Usagef(c, "--%s: %s", name, err)
	}
	return durationpb.New(d), nil
}

// ReadTime reads a flag that holds an instant. It returns nil if the flag is not set.
func ReadTime(c *cli.Context, name string) (*timestamppb.Timestamp, error) {
	return ReadLocalTime(c, name, "", userinput.ParseTime)
}

// ReadEnd is ReadTime for the end of a range, where a date includes that whole day.
func ReadEnd(c *cli.Context, name string) (*timestamppb.Timestamp, error) {
	return ReadLocalTime(c, name, "", userinput.ParseEnd)
}

// ReadLocalTime is ReadTime for a time that may be local to zone.
func ReadLocalTime(c *cli.Context, name, zone string, parse func(text, zone string) (time.Time, error)) (*timestamppb.Timestamp, error) {
	if !c.IsSet(name) {
		return nil, nil
	}
	text := c.String(name)
	t, err := parse(text, zone)
	switch {
	case err == nil:
		return timestamppb.New(t), nil
	case !errors.Is(err, userinput.ErrNotTime):
	case strings.HasPrefix(text, "+") || strings.HasPrefix(text, "-"):
		_, invalid := userinput.ParseDuration(text) // a valid offset has already been resolved
		err = cmp.Or(invalid, err)
	default:
		err = fmt.Errorf("%w, or a duration from now such as +90m or -2h", notInstant(text))
	}
	return nil, exit.Usagef(c, "--%s: %s", name, err)
}

// ParseTime parses an absolute time.
func ParseTime(s string) (*timestamppb.Timestamp, error) {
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

// Set implements cli.Generic. Package flag passes "true" when no value is given. Validation is left to ReadOptionalNumber, because
// package flag would report an error here as an invalid boolean.
func (o *optionalNumber) Set(s string) error {
	o.text = s
	return nil
}

func (o *optionalNumber) String() string { return o.text }

// ReadOptionalNumber reads a flag whose number is optional. It returns 0 if the flag is absent, and fallback if it has no number.
func ReadOptionalNumber(c *cli.Context, name string, fallback uint32) (uint32, error) {
	if !c.IsSet(name) {
		return 0, nil
	}
	text := c.Generic(name).(*optionalNumber).text
	if text == "true" {
		return fallback, nil
	}
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return 0, exit.Usagef(c, "--%s: %q is not a number", name, text)
	}
	return uint32(n), nil
}

// IsBoolFlag tells package flag that the value may be missing.
func (o *optionalNumber) IsBoolFlag() bool { return true }

// ReadUint32 reads an Int64 flag whose value must fit a uint32. It returns 0 if the flag is not set.
func ReadUint32(c *cli.Context, name string) (uint32, error) {
	n := c.Int64(name)
	if n < 0 || n > math.MaxUint32 {
		return 0, exit.Usagef(c, "--%s: %d is out of range", name, n)
	}
	return uint32(n), nil
}

// ReadPositive is a Reader for a uint32 field in which the API would take 0 for the default.
func ReadPositive(c *cli.Context, name string) (any, error) {
	if c.Int64(name) == 0 {
		return nil, exit.Usagef(c, "--%s must be at least 1", name)
	}
	return ReadUint32(c, name)
}

// ReadSize reads a flag such as 2GiB, 500MB or 4096.
func ReadSize(c *cli.Context, name string) (uint64, error) {
	size, err := userinput.ParseSize(c.String(name))
	if err != nil {
		return 0, exit.Usagef(c, "--%s: %v", name, err)
	}
	return size, nil
}

type apiEnum interface {
	~int32
	protoreflect.Enum
}

// ReadEnum reads a flag that names a value of an enum. It returns 0 if the flag is empty.
func ReadEnum[E apiEnum](c *cli.Context, name string) (E, error) {
	n, err := readEnumNumber(c, name, E(0).Descriptor())
	return E(n), err
}

func readEnumNumber(c *cli.Context, name string, of protoreflect.EnumDescriptor) (protoreflect.EnumNumber, error) {
	text := c.String(name)
	if value, ok := userinput.ParseEnum(text, of); ok {
		return value.Number(), nil
	}
	if text == "" {
		return 0, nil
	}
	enum, err := protoregistry.GlobalTypes.FindEnumByName(of.FullName())
	if err != nil {
		return 0, err
	}
	var known []string
	for i := 1; i < of.Values().Len(); i++ {
		if word := statename.Of(enum.New(of.Values().Get(i).Number())); !slices.Contains(known, word) {
			known = append(known, word)
		}
	}
	return 0, exit.Usagef(c, "--%s: unknown value %q; valid values are %s", name, text, strings.Join(known, ", "))
}

// ReadUint32s reads a repeated number flag. The parser has already rejected values that are too large.
func ReadUint32s(c *cli.Context, name string) (list []uint32) {
	for _, n := range c.UintSlice(name) {
		list = append(list, uint32(n))
	}
	return list
}

// civilText matches a date, or a date and a time, without a UTC offset.
var civilText = regexp.MustCompile(`^\d{4}-\d\d-\d\d([T ]\d\d:\d\d(:\d\d)?)?$`)

// ReadRangeEnd reads one end of a range of occurrences. It returns either an absolute time or a local time in the job's time zone.
func ReadRangeEnd(
	c *cli.Context, name string, parse func(text, zone string) (time.Time, error),
) (at *timestamppb.Timestamp, civil string, err error) {
	if !c.IsSet(name) {
		return nil, "", nil
	}
	text := c.String(name)
	if civilText.MatchString(text) {
		return nil, strings.Replace(text, " ", "T", 1), nil
	}
	t, err := parse(text, "")
	if errors.Is(err, userinput.ErrNotTime) {
		return nil, "", exit.Usagef(c, "--%s: %q is not an instant such as 2026-01-31T09:00:00Z, a date or local time in the job's time zone such as "+
			"2026-01-31 or 2026-01-31T09:00, or an offset such as -2h", name, text)
	}
	if err != nil {
		return nil, "", exit.Usagef(c, "--%s: %s", name, err)
	}
	return timestamppb.New(t), "", nil
}

// pastTime is the value of a flag that holds an instant, or a duration that counts back from now even without a sign.
type pastTime struct{ text string }

// Set implements cli.Generic. It gives an unsigned duration a minus sign.
func (t *pastTime) Set(s string) error {
	t.text = s
	if _, err := userinput.ParseDuration("-" + s); err == nil {
		t.text = "-" + s
	}
	return nil
}

func (t *pastTime) String() string { return t.text }

// ReadPastTime reads a PastTime flag, in which cmd.ResolveRelativeTimes has already replaced a duration. It returns nil if the flag is
// not set.
func ReadPastTime(c *cli.Context, name string) (*timestamppb.Timestamp, error) {
	if !c.IsSet(name) {
		return nil, nil
	}
	at, err := ParseTime(c.String(name))
	if err != nil {
		return nil, exit.Usagef(c, "--%s: %s, or a duration ago such as 24h", name, err)
	}
	return at, nil
}
