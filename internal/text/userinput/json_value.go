package userinput

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
)

// canonicalValue returns a scalar as protojson spells it, or "" if it needs no change or is protojson's to refuse.
func canonicalValue(field protoreflect.FieldDescriptor, raw []byte, zone string) (string, error) {
	if holdsJSON(field) {
		text, err := compact(raw)
		return quote(text), err
	}
	if field.Kind() == protoreflect.StringKind {
		return "", nil
	}
	text, isText := unquote(raw)
	switch isNumber := raw[0] == '-' || '0' <= raw[0] && raw[0] <= '9'; {
	case field.Message() != nil && field.Message().FullName() == durationName && (isText || isNumber):
		return canonicalDuration(raw, text, isNumber)
	case field.Enum() != nil && isNumber:
		return "", checkEnumNumber(field.Enum(), string(raw))
	case !isText:
		return "", nil
	}
	switch field.Kind() {
	case protoreflect.MessageKind:
		return canonicalTime(field, text, zone)
	case protoreflect.EnumKind:
		return canonicalEnum(field.Enum(), text)
	case protoreflect.BytesKind:
		return canonicalBytes(field, text)
	}
	if number := Decimal(text); number != text {
		return quote(number), nil
	}
	return "", nil
}

func canonicalDuration(raw []byte, text string, isNumber bool) (string, error) {
	if isNumber {
		text = string(raw)
	}
	d, err := ParseDuration(text)
	switch {
	case err != nil && protojson.Unmarshal(raw, new(durationpb.Duration)) == nil:
		return "", nil // protobuf has room for 10,000 years, and the handler knows the field's own limit
	case err != nil:
		return "", err
	case d%time.Second == 0:
		return `"` + strconv.FormatInt(int64(d/time.Second), 10) + `s"`, nil
	}
	canonical, err := protojson.Marshal(durationpb.New(d))
	return string(canonical), err
}

func canonicalTime(field protoreflect.FieldDescriptor, text, zone string) (string, error) {
	t, err := ParseTimeOf(field, text, zone)
	if err != nil {
		return "", err
	}
	return `"` + t.UTC().Format(time.RFC3339Nano) + `"`, nil
}

// ParseTimeOf parses the value of a Timestamp field, in a message whose time zone is zone.
func ParseTimeOf(field protoreflect.FieldDescriptor, text, zone string) (time.Time, error) {
	if IsSchedule(field.ContainingMessage()) {
		return ParseAt(text, zone)
	}
	if slices.Contains(rangeEnds, field.FullName()) {
		return ParseEnd(text, zone)
	}
	return ParseTime(text, zone)
}

// rangeEnds lists the fields of requests that end a range of times.
var rangeEnds = []protoreflect.FullName{
	"carillon.v1.Cron.end", "carillon.v1.Every.end", "carillon.v1.BackfillJobRequest.to", "carillon.v1.ListOccurrencesRequest.to",
	"carillon.v1.ListUpcomingRunsRequest.until", "carillon.v1.ReconcileRequest.to",
}

func canonicalEnum(enum protoreflect.EnumDescriptor, text string) (string, error) {
	if enum.Values().ByName(protoreflect.Name(text)) != nil {
		return "", nil
	}
	value, ok := ParseEnum(text, enum)
	if !ok {
		return "", fmt.Errorf("is %q; it must be one of %s", shorten(text), ShortNames(enum))
	}
	return quote(string(value.Name())), nil
}

// checkEnumNumber refuses an unknown number. protojson accepts one, and the server would refuse the whole batch that contains it.
func checkEnumNumber(enum protoreflect.EnumDescriptor, text string) error {
	number, _ := strconv.ParseFloat(text, 64) // protojson refuses a fraction, or a number that is out of range
	if enum.Values().ByNumber(protoreflect.EnumNumber(number)) == nil {
		return fmt.Errorf("is %s; it must be one of %s", shorten(text), ShortNames(enum))
	}
	return nil
}

func canonicalBytes(field protoreflect.FieldDescriptor, text string) (string, error) {
	data, ok := ParseBase64(text)
	switch {
	case !ok:
		remedy := ""
		if name := field.JSONName(); fieldNamed(field.ContainingMessage(), name+"Text") != nil {
			remedy = fmt.Sprintf("; use %[1]sText for text or %[1]sJson for JSON", name)
		}
		return "", fmt.Errorf(`is %q; it must be base64, such as "aGVsbG8=" for "hello"%s`, shorten(text), remedy)
	case strings.Contains(text, "\n"): // protojson counts line breaks when it decides whether there is padding
		return quote(base64.StdEncoding.EncodeToString(data)), nil
	}
	return "", nil
}

// checkedBytes refuses what canonicalBytes refuses, and changes nothing.
func checkedBytes(field protoreflect.FieldDescriptor, raw []byte, _ string) (string, error) {
	if field.Kind() != protoreflect.BytesKind {
		return "", nil
	}
	text, _ := unquote(raw)
	_, err := canonicalBytes(field, text)
	return "", err
}

// inlinedValue returns the JSON value that the string of a *_json field holds.
func inlinedValue(field protoreflect.FieldDescriptor, raw []byte, _ string) (string, error) {
	if !holdsJSON(field) {
		return "", nil
	}
	text, _ := unquote(raw)
	return compact([]byte(text))
}

// CompactJSON validates a JSON value and removes the white space between its tokens. Numbers, escapes and the order of keys stay
// as they are.
func CompactJSON(value []byte) ([]byte, error) {
	var out bytes.Buffer
	if err := json.Compact(&out, value); err != nil {
		return nil, fmt.Errorf("is not valid JSON: %v", err)
	}
	return out.Bytes(), nil
}

func compact(value []byte) (string, error) {
	out, err := CompactJSON(value)
	return string(out), err
}

// shown formats a JSON value for an error message.
func shown(raw []byte) string {
	return strings.ToValidUTF8(shorten(string(raw[:min(len(raw), 4*(maxQuotedRunes+1))])), "\uFFFD")
}
