package spec

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/internal/api/joboption"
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

func TestEveryTemplateFieldHasADeclarationThatHolds(t *testing.T) {
	declared := map[string]*joboption.Option{}
	for _, o := range joboption.All {
		declared[o.Name] = o
	}
	declared["blob_version"], declared["blob_size"] = joboption.Payload, joboption.Payload
	fields := (&storagev1.Template{}).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		name, isDuration := strings.CutSuffix(string(f.Name()), "_ms")
		o := declared[name]
		if o == nil || o.Level == 0 || o.Level > bound.MaxLevel || o.Steps == 0 || isDuration != o.Duration.IsSet() {
			t.Errorf("%s needs a declaration in package joboption, with its level, its inheritance and the range of a duration", f.Name())
			continue
		}
		delete(declared, name)
		run := &storagev1.Template{}
		setNonzero(run.ProtoReflect(), f)
		inherits := func(s *storagev1.Step) bool {
			step := StepTemplate(run, s).ProtoReflect()
			return step.Has(f) && (o != joboption.Headers || step.Get(f).List().Len() > 1) // each step gets a header with its name
		}
		if inherits(&storagev1.Step{}) != (o.Steps != joboption.NotInherited) ||
			inherits(&storagev1.Step{HasPayload: true}) != (o.Steps == joboption.Inherited) {
			t.Errorf("steps do not inherit %s as it is declared", name)
		}
		if ValidOptionsAtLevel(run, o.Level) != nil || o.Level > bound.WorkflowLevel && ValidOptionsAtLevel(run, o.Level-1) == nil {
			t.Errorf("%s is not accepted from exactly level %d", name, o.Level)
		}
		if isDuration {
			run.Queue = "q"
			run.ProtoReflect().Set(f, protoreflect.ValueOfInt64(o.Duration.Max.Milliseconds()))
			longest := validTemplate(run)
			run.ProtoReflect().Set(f, protoreflect.ValueOfInt64(-1))
			if negative := validTemplate(run); longest != nil || negative == nil || negative.Field != name {
				t.Errorf("Apply returns %v for the longest %s, and %v for a negative one", longest, name, negative)
			}
		}
	}
	for name := range declared {
		t.Errorf("the option %s has no field in the template", name)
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
			protoreflect.BytesKind: []byte{1},
		}[f.Kind()]))
	}
}
