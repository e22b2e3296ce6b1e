package codec

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/durationpb"

	_ "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func sample() *carillonv1.BatchCreateJobsRequest {
	req := &carillonv1.BatchCreateJobsRequest{}
	for range 1000 {
		req.Items = append(req.Items, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{
			Id: "job-123456", Queue: "mail", Payload: make([]byte, 100), Headers: map[string]string{"traceparent": "00-0af765"},
			Schedule: &carillonv1.Schedule{When: &carillonv1.Schedule_Delay{Delay: durationpb.New(time.Hour)}}, Priority: new(uint32(0)),
		}})
	}
	return req
}

func TestCodecWritesWhatTheStandardOneReads(t *testing.T) {
	for _, message := range []proto.Message{
		sample(), &carillonv1.ClaimRequest{}, &carillonv1.Queue{Name: "q", Labels: map[string]string{"a": "b"}},
		&carillonv1.ListQueuesResponse{Queues: []*carillonv1.Queue{{Name: "q"}}},
	} {
		buffer := bytes.NewBufferString("before")
		err := Proto{}.MarshalWrite(t.Context(), buffer, message)
		body := buffer.Bytes()
		if err != nil {
			t.Fatal(err)
		}
		read := message.ProtoReflect().New().Interface()
		if err := proto.Unmarshal(body[len("before"):], read); err != nil || !proto.Equal(read, message) {
			t.Errorf("%T: read back as %v, %v", message, read, err)
		}
		body, err = proto.Marshal(message)
		if err != nil {
			t.Fatal(err)
		}
		read = message.ProtoReflect().New().Interface()
		if err := (Proto{}).UnmarshalRead(t.Context(), bytes.NewReader(body), read); err != nil || !proto.Equal(read, message) {
			t.Errorf("%T: read as %v, %v", message, read, err)
		}
	}
	if _, err := (Proto{}).Marshal("text"); err == nil {
		t.Error("text was encoded")
	}
	if err := (Proto{}).Unmarshal(nil, "text"); err == nil {
		t.Error("text was decoded")
	}
}

// fill sets every field of m, and the last one of each oneof, in depth levels of messages. All strings are text.
func fill(m protoreflect.Message, text string, depth int) {
	if depth == 0 {
		return
	}
	value := func(field protoreflect.FieldDescriptor, empty protoreflect.Value) protoreflect.Value {
		switch field.Kind() {
		case protoreflect.MessageKind:
			fill(empty.Message(), text, depth-1)
		case protoreflect.StringKind:
			return protoreflect.ValueOfString(text)
		case protoreflect.Int64Kind:
			return protoreflect.ValueOfInt64(-7)
		case protoreflect.EnumKind:
			return protoreflect.ValueOfEnum(1)
		}
		return empty
	}
	for i := range m.Descriptor().Fields().Len() {
		switch field := m.Descriptor().Fields().Get(i); {
		case field.IsMap():
			entries := m.Mutable(field).Map()
			entries.Set(value(field.MapKey(), field.MapKey().Default()).MapKey(), value(field.MapValue(), entries.NewValue()))
		case field.IsList():
			for list := m.Mutable(field).List(); list.Len() < 2; {
				list.Append(value(field, list.NewElement()))
			}
		default:
			m.Set(field, value(field, m.NewField(field)))
		}
	}
	if m.Descriptor().ParentFile().Package() != "google.protobuf" { // generated code drops the unknown fields of times and durations
		m.SetUnknown(protowire.AppendString(protowire.AppendTag(nil, 9999, protowire.BytesType), text))
	}
}

func TestEveryMessageKeepsInvalidUTF8WithOrWithoutGeneratedCode(t *testing.T) {
	counts := map[bool]int{}
	for kind := range protoregistry.GlobalTypes.RangeMessages {
		if !strings.HasPrefix(string(kind.Descriptor().FullName()), "carillon.") {
			continue
		}
		sent, received := kind.New().Interface(), kind.New().Interface()
		fill(sent.ProtoReflect(), "a\xffb", 3)
		body, err := Append([]byte("before"), sent)
		if body = bytes.TrimPrefix(body, []byte("before")); err == nil {
			err = Unmarshal(body, received)
		}
		if err != nil || len(body) != Size(sent) {
			t.Errorf("%T has %d of %d bytes: %v", sent, len(body), Size(sent), err)
		}
		clear(body)
		if !proto.Equal(sent, received) {
			t.Errorf("%T was read back as %v", sent, received)
		}
		_, isFast := sent.(fastMessage)
		counts[isFast]++
	}
	if counts[true] == 0 || counts[false] == 0 {
		t.Errorf("%d messages have generated code, and %d have none", counts[true], counts[false])
	}
}

func TestAMessageThatIsCutOffAfterInvalidUTF8IsRefused(t *testing.T) {
	body, err := Append(nil, &carillonv1.Queue{Name: "\xff", Labels: map[string]string{"a": "b"}})
	if err != nil {
		t.Fatal(err)
	}
	if err := Unmarshal(body[:len(body)-1], &carillonv1.Queue{}); err == nil {
		t.Error("it was decoded")
	}
}

// BenchmarkCodec is a batch of 1,000 creates there and back, by generated code and by reflection.
func BenchmarkCodec(b *testing.B) {
	message := sample()
	b.Run("generated", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			body, err := Proto{}.Marshal(message)
			if err == nil {
				err = Proto{}.Unmarshal(body, new(carillonv1.BatchCreateJobsRequest))
			}
			if err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("reflection", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			body, err := proto.Marshal(message)
			if err == nil {
				err = proto.Unmarshal(body, new(carillonv1.BatchCreateJobsRequest))
			}
			if err != nil {
				b.Fatal(err)
			}
		}
	})
}
