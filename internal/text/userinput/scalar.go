package userinput

import (
	"encoding/base64"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// enumAliases maps the names that other queues use to the names of enum values.
var enumAliases = map[string]string{
	"EXECUTION_STATE_DEAD":      "failed",
	"EXECUTION_STATE_LEASED":    "running",
	"EXECUTION_STATE_CANCELLED": "canceled",
}

var withoutSeparators = strings.NewReplacer("-", "", "_", "")

// NamesEnumValue reports whether text names the enum value whose full name is name: with or without the enum's prefix, in any
// case, and with dashes, underscores or nothing between the words.
func NamesEnumValue(text, prefix, name string) bool {
	if text == "" || len(text) > maxValueBytes {
		return false
	}
	text = withoutSeparators.Replace(text)
	for _, spelling := range []string{strings.TrimPrefix(name, prefix), name, enumAliases[name]} {
		if spelling != "" && strings.EqualFold(text, withoutSeparators.Replace(spelling)) {
			return true
		}
	}
	return false
}

// ParseEnum returns the value that text names. It never returns the first value, which means unspecified.
func ParseEnum(text string, enum protoreflect.EnumDescriptor) (value protoreflect.EnumValueDescriptor, ok bool) {
	prefix := enumPrefix(enum)
	for i := 1; i < enum.Values().Len(); i++ {
		if value := enum.Values().Get(i); NamesEnumValue(text, prefix, string(value.Name())) {
			return value, true
		}
	}
	return nil, false
}

// ShortName returns the usual spelling of an enum value, such as queue-one for OVERLAP_QUEUE_ONE.
func ShortName(value protoreflect.EnumValueDescriptor) string {
	prefix := enumPrefix(value.Parent().(protoreflect.EnumDescriptor))
	return strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(string(value.Name()), prefix), "_", "-"))
}

// ShortNames lists the values that ParseEnum accepts, for an error message.
func ShortNames(enum protoreflect.EnumDescriptor) string {
	var names []string
	for i := 1; i < enum.Values().Len(); i++ {
		names = append(names, ShortName(enum.Values().Get(i)))
	}
	return strings.Join(names, ", ")
}

func enumPrefix(enum protoreflect.EnumDescriptor) string {
	return strings.TrimSuffix(string(enum.Values().Get(0).Name()), "UNSPECIFIED")
}

// Decimal removes the leading zeros of a whole number, so that no parser takes it for octal. It returns any other text unchanged.
func Decimal(text string) string {
	digits := strings.TrimLeft(text, "+-")
	if digits == "" || strings.Trim(digits, "0123456789") != "" {
		return text
	}
	last := len(digits) - 1
	return text[:len(text)-len(digits)] + strings.TrimLeft(digits[:last], "0") + digits[last:]
}

var withoutLineBreaks = strings.NewReplacer("\r", "", "\n", "")

// ParseBase64 decodes base64 in either alphabet, padded or not, and ignores line breaks. ok is false unless the result encodes
// back to text, which catches most plain words that a lenient decoder would turn into garbage.
func ParseBase64(text string) (data []byte, ok bool) {
	text = withoutLineBreaks.Replace(text)
	encoding := base64.StdEncoding
	if strings.Contains(text, "-") || strings.Contains(text, "_") {
		encoding = base64.URLEncoding
	}
	if !strings.HasSuffix(text, "=") {
		encoding = encoding.WithPadding(base64.NoPadding)
	}
	data, err := encoding.Strict().DecodeString(text)
	return data, err == nil
}
