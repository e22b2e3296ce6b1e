package flags

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Reader returns the value of a flag that is set, as the Go type of its field. A nil value leaves the field unset.
type Reader func(c *cli.Context, name string) (any, error)

// path returns the path of the field that Fill sets: the first that was given to Sets, or else the one named like the flag.
func (f Flag) path() string {
	if len(f.fields) == 0 {
		return strings.ReplaceAll(f.Name, "-", "_")
	}
	return f.fields[0]
}

// Field returns the top-level field that Fill changes for the flag.
func (f Flag) Field() string {
	field, _, _ := strings.Cut(f.path(), ".")
	return field
}

// MaskOf returns the paths of an update mask for the flags that are set, once Fill has stored them in patch. It names each key of a
// map, so that the update keeps the others.
func MaskOf(c *cli.Context, patch proto.Message, list []Flag) (paths []string) {
	m := patch.ProtoReflect()
	for _, f := range list {
		switch field := m.Descriptor().Fields().ByName(protoreflect.Name(f.Field())); {
		case !c.IsSet(f.Name):
		case field.IsMap():
			for key := range m.Get(field).Map().Range {
				paths = append(paths, f.Field()+"."+key.String())
			}
		default:
			paths = append(paths, f.path())
		}
	}
	slices.Sort(paths)
	return paths
}

// Fill stores the flags that are set in their fields of m. It finds fields by name, so one list of
// flags serves a resource and its patch. It fails if m lacks the field of any flag, whether or not that is set.
func Fill(c *cli.Context, m proto.Message, list []Flag) error {
	for _, f := range list {
		var path []protoreflect.FieldDescriptor
		in := m.ProtoReflect().Descriptor()
		for name := range strings.SplitSeq(f.path(), ".") {
			field := in.Fields().ByName(protoreflect.Name(name))
			if field == nil {
				return fmt.Errorf("--%s: %s has no field %s", f.Name, in.Name(), name)
			}
			path, in = append(path, field), field.Message()
		}
		if !c.IsSet(f.Name) {
			continue
		}
		value, err := f.readFor(c, path[len(path)-1])
		if err != nil {
			return err
		}
		store(m.ProtoReflect(), path, value)
	}
	return nil
}

// readFor returns the flag's value as the Go type of field.
func (f Flag) readFor(c *cli.Context, field protoreflect.FieldDescriptor) (any, error) {
	switch kind := field.Kind(); {
	case f.read != nil:
		return f.read(c, f.Name)
	case field.IsMap():
		return readPairs(c, f.Name, func(pair string) (string, string, bool) { return strings.Cut(pair, "=") })
	case field.IsList():
	case kind == protoreflect.StringKind, kind == protoreflect.BoolKind, kind == protoreflect.Uint64Kind:
		return c.Value(f.Name), nil
	case kind == protoreflect.Uint32Kind:
		return ReadUint32(c, f.Name)
	case kind == protoreflect.EnumKind:
		return readEnumNumber(c, f.Name, field.Enum())
	case kind == protoreflect.MessageKind && field.Message().FullName() == "google.protobuf.Duration":
		return ReadDuration(c, f.Name)
	}
	return nil, fmt.Errorf("--%s must be declared with ReadWith, because of the type of %s", f.Name, field.FullName())
}

// SetField stores a value, of the kind that a Reader returns, in a field that m must have.
func SetField(m proto.Message, name protoreflect.Name, value any) {
	field := m.ProtoReflect().Descriptor().Fields().ByName(name)
	store(m.ProtoReflect(), []protoreflect.FieldDescriptor{field}, value)
}

// store sets the field at the end of path, and creates the messages that lead to it.
func store(m protoreflect.Message, path []protoreflect.FieldDescriptor, value any) {
	for ; len(path) > 1; path = path[1:] {
		m = m.Mutable(path[0]).Message()
	}
	switch field := path[0]; value := value.(type) {
	case nil:
	case map[string]string:
		for k, v := range value {
			m.Mutable(field).Map().Set(protoreflect.ValueOf(k).MapKey(), protoreflect.ValueOf(v))
		}
	case []uint32:
		for _, n := range value {
			m.Mutable(field).List().Append(protoreflect.ValueOf(n))
		}
	case []*carillonv1.Step:
		for _, step := range value {
			m.Mutable(field).List().Append(protoreflect.ValueOf(step.ProtoReflect()))
		}
	case proto.Message:
		m.Set(field, protoreflect.ValueOf(value.ProtoReflect()))
	default:
		m.Set(field, protoreflect.ValueOf(value))
	}
}
