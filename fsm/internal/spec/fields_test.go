package spec

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestEveryTemplateFieldIsComparedAndUpdated(t *testing.T) {
	fields := (&storagev1.Template{}).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if f.Name() == "payload" || strings.HasPrefix(string(f.Name()), "blob_") {
			continue // jobstore.Payloads sets these
		}
		if f.Name() == "safe_defaults" || f.Name() == "debounced" {
			continue // a job keeps these from its creation
		}
		want, have := &storagev1.Template{}, &storagev1.Template{}
		setNonzero(want.ProtoReflect(), f)
		differing := TemplateDifference(want, have, nil)
		if len(differing) != 1 {
			t.Fatalf("a change of %s is reported as %q; it needs one entry in templateFields", f.Name(), differing)
		}
		if f.Name() == "sequence" {
			if IsTemplateField(differing[0]) {
				t.Error("an update can change a job's sequence")
			}
			continue
		}
		UpdateTemplate(have, &storagev1.UpdateJob{Template: want, Fields: []string{UpdatedAs(differing[0])}})
		if !have.ProtoReflect().Get(f).Equal(want.ProtoReflect().Get(f)) {
			t.Errorf("an update of %s gives %v, want %v", f.Name(), have, want)
		}
	}
}

func setNonzero(m protoreflect.Message, f protoreflect.FieldDescriptor) {
	switch {
	case f.IsList():
		list := m.Mutable(f).List()
		list.Append(list.NewElement())
	case f.Message() != nil:
		setNonzero(m.Mutable(f).Message(), f.Message().Fields().Get(0))
	default:
		m.Set(f, protoreflect.ValueOf(map[protoreflect.Kind]any{
			protoreflect.StringKind: "x", protoreflect.BoolKind: true, protoreflect.EnumKind: protoreflect.EnumNumber(1),
			protoreflect.Uint32Kind: uint32(1), protoreflect.Uint64Kind: uint64(1), protoreflect.Int64Kind: int64(1),
		}[f.Kind()]))
	}
}
