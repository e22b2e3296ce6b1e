package client_test

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/client"
)

func TestEveryFieldOfACreateHasAJobOption(t *testing.T) {
	var job client.Job
	setNonZero(reflect.ValueOf(&job).Elem())
	otherPayloads := []string{"payload_text", "payload_json"}
	ofTheWait := []string{"wait", "payload_format"} // these describe the response to CreateAndWait, not the job
	implied := []string{"strict_overlap"}
	exempt := slices.Concat(otherPayloads, ofTheWait, implied)
	req := job.Request()
	for _, message := range []proto.Message{req, req.Job, req.Job.Steps[0]} {
		fields := message.ProtoReflect().Descriptor().Fields()
		for i := range fields.Len() {
			if field := fields.Get(i); !message.ProtoReflect().Has(field) && !slices.Contains(exempt, field.TextName()) {
				t.Errorf("no field of Job sets %s", field.FullName())
			}
		}
	}
}

func setNonZero(v reflect.Value) {
	switch kind := v.Kind(); {
	case v.Type() == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(1, 0)))
	case kind == reflect.Struct:
		for i := range v.NumField() {
			setNonZero(v.Field(i))
		}
	case kind == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		setNonZero(v.Index(0))
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
	case kind == reflect.Map:
		v.Set(reflect.ValueOf(map[string]string{"a": "b"}))
	case kind == reflect.Bool:
		v.SetBool(true)
	default: // a number or a string
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	}
}
