package jobform

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// checked is the value of a checkbox that is set.
const checked = "yes"

// thousandthsRanges holds the range of each field that the API counts in thousandths and the form shows as a decimal number. They are
// checked here, because the API's errors would name numbers that the user did not type.
var thousandthsRanges = map[protoreflect.Name][2]float64{"factor_thousandths": {1, 10}, "jitter_thousandths": {0, 1}}

// show returns the text for the value at a path of a job, or "" if it is unset. With showDuration, parse reverses it exactly.
func show(message protoreflect.Message, path, zone string, formatDuration func(time.Duration) string) string {
	name, rest, isNested := strings.Cut(path, ".")
	field := descriptorOf(message, name)
	if !message.Has(field) {
		return ""
	}
	value := message.Get(field)
	_, isThousandths := thousandthsRanges[field.Name()]
	switch {
	case isNested:
		return show(value.Message(), rest, zone, formatDuration)
	case field.IsMap():
		return showPairs(value.Map())
	case field.Name() == "steps":
		return showSteps(value.List())
	case field.IsList():
		lines := make([]string, value.List().Len())
		for i := range lines {
			lines[i] = value.List().Get(i).String()
		}
		return strings.Join(lines, "\n")
	case isThousandths:
		return strconv.FormatFloat(float64(value.Uint())/1000, 'f', -1, 64)
	}
	switch field.Kind() {
	case protoreflect.BytesKind:
		return "" // see showPayload
	case protoreflect.BoolKind:
		return checked
	case protoreflect.EnumKind:
		return userinput.ShortName(field.Enum().Values().ByNumber(value.Enum()))
	case protoreflect.MessageKind:
		if t, ok := value.Message().Interface().(*timestamppb.Timestamp); ok {
			return showTime(t.AsTime(), zone)
		}
		return formatDuration(value.Message().Interface().(*durationpb.Duration).AsDuration())
	}
	return value.String()
}

// showTime writes a local time, or RFC 3339 where daylight saving time makes the local time ambiguous.
func showTime(t time.Time, zoneName string) string {
	if zone, err := cron.LoadZone(zoneName); err == nil {
		_, offset := zone.Local(t)
		t = t.In(time.FixedZone("", offset))
	}
	text := strings.TrimSuffix(t.Format("2006-01-02 15:04:05.999999999"), ":00")
	if parsed, err := userinput.ParseTime(text, zoneName); err != nil || !parsed.Equal(t) {
		return t.Format(time.RFC3339Nano)
	}
	return text
}

// showDuration writes a duration without units that are 0, such as 7d or 1h30m.
func showDuration(d time.Duration) (text string) {
	for i, unit := range []time.Duration{24 * time.Hour, time.Hour, time.Minute} {
		if d >= unit {
			text += fmt.Sprintf("%d%c", d/unit, "dhm"[i])
			d %= unit
		}
	}
	if d > 0 {
		text += d.String()
	}
	return cmp.Or(text, "0s")
}

// parse sets a field of a message from its text.
func parse(message protoreflect.Message, field protoreflect.FieldDescriptor, text, zone, payloadFormat string) error {
	switch {
	case field.IsMap():
		return parsePairs(message.Mutable(field).Map(), text)
	case field.Name() == "steps":
		return parseSteps(message.Mutable(field).List(), text)
	case field.IsList():
		for line := range strings.Lines(text) {
			if line = strings.TrimSpace(line); line != "" {
				message.Mutable(field).List().Append(protoreflect.ValueOfString(line))
			}
		}
		return nil
	}
	value, err := parseValue(field, text, zone, payloadFormat)
	if err == nil {
		message.Set(field, value)
	}
	return err
}

func parseValue(field protoreflect.FieldDescriptor, text, zone, payloadFormat string) (protoreflect.Value, error) {
	switch field.Kind() {
	case protoreflect.BytesKind:
		data, err := parsePayload(text, payloadFormat)
		return protoreflect.ValueOfBytes(data), err
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(text == checked), nil
	case protoreflect.EnumKind:
		value, ok := userinput.ParseEnum(text, field.Enum())
		if !ok {
			return protoreflect.Value{}, fmt.Errorf("%.60q is not one of %s", text, userinput.ShortNames(field.Enum()))
		}
		return protoreflect.ValueOfEnum(value.Number()), nil
	case protoreflect.Uint32Kind, protoreflect.Uint64Kind:
		return parseNumber(field, text)
	case protoreflect.MessageKind:
		if field.Message().Name() == "Timestamp" {
			t, err := userinput.ParseTimeOf(field, text, zone)
			if errors.Is(err, userinput.ErrNotTime) {
				err = fmt.Errorf("%.60q is not a time such as 2030-01-31 09:00", text)
			}
			return protoreflect.ValueOfMessage(timestamppb.New(t).ProtoReflect()), err
		}
		d, err := userinput.ParseDuration(text)
		return protoreflect.ValueOfMessage(durationpb.New(d).ProtoReflect()), err
	}
	return protoreflect.ValueOfString(text), nil
}

func parseNumber(field protoreflect.FieldDescriptor, text string) (protoreflect.Value, error) {
	if limits, ok := thousandthsRanges[field.Name()]; ok {
		n, err := strconv.ParseFloat(text, 64)
		if err != nil || !(n >= limits[0] && n <= limits[1]) {
			return protoreflect.Value{}, fmt.Errorf("%.60q is not a number from %g to %g", text, limits[0], limits[1])
		}
		return protoreflect.ValueOfUint32(uint32(math.Round(n * 1000))), nil
	}
	n, err := strconv.ParseUint(text, 10, 64)
	switch {
	case errors.Is(err, strconv.ErrRange), err == nil && field.Kind() == protoreflect.Uint32Kind && n > math.MaxUint32:
		return protoreflect.Value{}, fmt.Errorf("%.60q is too large", text)
	case err != nil:
		return protoreflect.Value{}, fmt.Errorf("%.60q is not a whole number of 0 or more", text)
	case n == 0 && (field.Name() == "max_attempts" || field.Name() == "max_lost" || field.Name() == "max_runs"):
		// The API would take 0 for unset, which is the opposite of what was typed.
		return protoreflect.Value{}, errors.New("enter at least 1, or leave this empty")
	case field.Kind() == protoreflect.Uint32Kind:
		return protoreflect.ValueOfUint32(uint32(n)), nil
	}
	return protoreflect.ValueOfUint64(n), nil
}

// parseOnce parses the schedule of a one-shot job: a time, a delay such as +90m or "in 2 hours", or nothing for now.
func parseOnce(text, zone string) (*carillonv1.Schedule, error) {
	if text == "" || strings.EqualFold(text, "now") {
		text = "0s"
	}
	at, err := userinput.ParseAt(text, zone)
	if !errors.Is(err, userinput.ErrNotTime) {
		return &carillonv1.Schedule{When: &carillonv1.Schedule_At{At: timestamppb.New(at)}}, err
	}
	delay, err := userinput.ParseDuration(strings.TrimPrefix(text, "in "))
	if err != nil && text[0] != '+' {
		err = fmt.Errorf("%.60q is neither a time such as 2030-01-31 09:00 nor a delay such as +90m", text)
	}
	return &carillonv1.Schedule{When: &carillonv1.Schedule_Delay{Delay: durationpb.New(delay)}}, err
}
