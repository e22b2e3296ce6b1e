package userinput

import (
	"errors"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Full names of the messages that have forms of their own.
const (
	durationName  protoreflect.FullName = "google.protobuf.Duration"
	timestampName protoreflect.FullName = "google.protobuf.Timestamp"
	scheduleName  protoreflect.FullName = "carillon.v1.Schedule"
	cronName      protoreflect.FullName = "carillon.v1.Cron"
	everyName     protoreflect.FullName = "carillon.v1.Every"
)

// ZoneKey is the key that holds a time zone: a field of Cron, and a shorthand in a Schedule.
const ZoneKey = "zone"

// ErrMisplacedZone describes a zone in a schedule that has no use for it. Its text follows the field's path.
var ErrMisplacedZone = errors.New(`can only stand beside at, or beside a cron that is a string or a list; ` +
	`if cron is an object, put zone inside it`)

// Shorthand returns the field whose value may stand for a whole message, or nil: `cron: "0 9 * * *"` sets lines, and
// `every: 2h` sets interval.
func Shorthand(message protoreflect.MessageDescriptor) protoreflect.FieldDescriptor {
	switch message.FullName() {
	case cronName:
		return message.Fields().ByName("lines")
	case everyName:
		return message.Fields().ByName("interval")
	}
	return nil
}

// IsSchedule reports whether a message is a Schedule, which accepts ZoneKey although it has no such field.
func IsSchedule(message protoreflect.MessageDescriptor) bool {
	return message.FullName() == scheduleName
}

// HasZone reports whether the ZoneKey of a message is the time zone of its local times.
func HasZone(message protoreflect.MessageDescriptor) bool {
	return IsSchedule(message) || message.FullName() == cronName
}

// holdsJSON reports whether a field is a string of JSON text, which REST and imports write as the JSON value itself.
func holdsJSON(field protoreflect.FieldDescriptor) bool {
	return field.Kind() == protoreflect.StringKind && strings.HasSuffix(string(field.Name()), "_json")
}

// PayloadToBytes moves a job's text or JSON payload into its payload field, which servers of every version understand.
func PayloadToBytes(spec *carillonv1.JobSpec) error {
	switch hasText, hasJSON := spec.PayloadText != nil, spec.PayloadJson != nil; {
	case hasText && hasJSON, (hasText || hasJSON) && len(spec.Payload) > 0:
		return errors.New("a job can have only one of payload, payloadText and payloadJson")
	case hasText:
		spec.Payload = []byte(spec.GetPayloadText())
	case hasJSON:
		spec.Payload = []byte(spec.GetPayloadJson())
	}
	spec.PayloadText, spec.PayloadJson = nil, nil
	return nil
}
