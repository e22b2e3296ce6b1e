package validate

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// MaskPath is a resolved path of an update mask: a chain of fields and, if it names one entry of a map, that entry's key.
type MaskPath struct {
	Fields []protoreflect.FieldDescriptor
	key    string
}

func (p MaskPath) isNested() bool { return len(p.Fields) > 1 || p.key != "" }

// String returns the path in proto names.
func (p MaskPath) String() string {
	var parts []string
	for _, fd := range p.Fields {
		parts = append(parts, string(fd.Name()))
	}
	if p.key != "" {
		parts = append(parts, p.key)
	}
	return strings.Join(parts, ".")
}

// HasSubfields reports whether a mask can name fields within fd. Times and durations are single values.
func HasSubfields(fd protoreflect.FieldDescriptor) bool {
	return fd.Message() != nil && !fd.IsMap() && !fd.IsList() && fd.Message().FullName().Parent() != "google.protobuf"
}

// resolvePath looks up a path in a patch's type. Each field may have its proto name or its JSON name. Everything after the
// name of a map is the key, which may contain dots.
func resolvePath(patch protoreflect.MessageDescriptor, text, patchName string) (path MaskPath, err error) {
	for in, rest := patch, strings.TrimSpace(text); ; {
		name, tail, more := strings.Cut(rest, ".")
		fd := in.Fields().ByName(protoreflect.Name(name))
		if fd == nil {
			fd = in.Fields().ByJSONName(name)
		}
		if fd == nil {
			return path, fmt.Errorf("which is not a field of %s%s", patchName, suggestNestedPaths(patch, text))
		}
		path.Fields = append(path.Fields, fd)
		switch {
		case !more:
			return path, nil
		case fd.IsMap() && tail == "":
			return path, errors.New("which has no key after the dot")
		case fd.IsMap():
			path.key = tail
			return path, nil
		case !HasSubfields(fd):
			return path, fmt.Errorf("but %s can only be replaced as a whole", path)
		}
		in, rest = fd.Message(), tail
	}
}

// suggestNestedPaths returns a question to append to an error, if the last part of text names a nested field, or else "".
func suggestNestedPaths(patch protoreflect.MessageDescriptor, text string) string {
	if !allowsNestedPaths(patch) {
		return ""
	}
	last := strings.TrimSpace(text[strings.LastIndex(text, ".")+1:])
	paths := slices.DeleteFunc(pathsTo(patch, last), func(path string) bool { return !strings.Contains(path, ".") })
	if len(paths) == 0 {
		return ""
	}
	return "; did you mean " + strings.Join(paths, " or ") + "?"
}

// pathsTo returns the paths of the fields with a name, at any depth that a mask can reach.
func pathsTo(in protoreflect.MessageDescriptor, name string) (paths []string) {
	for i := range in.Fields().Len() {
		fd := in.Fields().Get(i)
		if string(fd.Name()) == name || fd.JSONName() == name {
			paths = append(paths, string(fd.Name()))
		}
		if HasSubfields(fd) {
			for _, rest := range pathsTo(fd.Message(), name) {
				paths = append(paths, string(fd.Name())+"."+rest)
			}
		}
	}
	return paths
}

func allowsNestedPaths(patch protoreflect.MessageDescriptor) bool {
	return patch == (*carillonv1.JobPatch)(nil).ProtoReflect().Descriptor()
}

// Mask returns the names of the top-level fields to update, in declaration order: those in the mask or, if it is empty, those
// present in patch. field is the patch's path in the request.
func (v *Violations) Mask(field string, mask *fieldmaskpb.FieldMask, patch protoreflect.Message) []string {
	names, _ := v.NestedMask(field, mask, patch)
	return names
}

// NestedMask is like mask, but also returns the sorted paths within fields that are not named as a whole. Only jobs have those.
func (v *Violations) NestedMask(field string, mask *fieldmaskpb.FieldMask, patch protoreflect.Message) (names []string, nested []MaskPath) {
	named, whole := map[protoreflect.Name]bool{}, map[protoreflect.Name]bool{}
	for _, text := range mask.GetPaths() {
		path, err := resolvePath(patch.Descriptor(), text, field)
		if err != nil {
			v.Add("update_mask", "names %q, %v", text, err)
			continue
		}
		top := path.Fields[0].Name()
		named[top] = true
		switch {
		case !path.isNested():
			whole[top] = true
		case !allowsNestedPaths(patch.Descriptor()):
			v.Add("update_mask", "names %q, but %s can only be replaced as a whole", text, top)
		case len(nested) == limits.MaxMaskPaths:
			v.Add("update_mask", "has more than %d nested paths; replace labels or headers as a whole instead", limits.MaxMaskPaths)
			return nil, nil
		default:
			nested = append(nested, path)
		}
	}
	fields := patch.Descriptor().Fields()
	for i := range fields.Len() {
		fd := fields.Get(i)
		if named[fd.Name()] || len(mask.GetPaths()) == 0 && patch.Has(fd) {
			names = append(names, string(fd.Name()))
		}
	}
	if len(names) == 0 && len(v.List) == 0 {
		v.Add(field, "has no fields to update")
	}
	nested = slices.DeleteFunc(nested, func(p MaskPath) bool { return whole[p.Fields[0].Name()] })
	slices.SortFunc(nested, func(a, b MaskPath) int { return strings.Compare(a.String(), b.String()) })
	return names, slices.CompactFunc(nested, func(a, b MaskPath) bool { return a.String() == b.String() })
}

// Copy makes the value at the path in to equal to that in from, removing it if from has none. Afterwards the two share memory.
func (p MaskPath) Copy(to, from protoreflect.Message) {
	fd := p.Fields[0]
	switch {
	case !from.Has(fd) && !to.Has(fd):
	case len(p.Fields) > 1:
		MaskPath{p.Fields[1:], p.key}.Copy(to.Mutable(fd).Message(), from.Get(fd).Message())
	case p.key != "":
		key := protoreflect.ValueOfString(p.key).MapKey()
		if value := from.Get(fd).Map().Get(key); value.IsValid() {
			to.Mutable(fd).Map().Set(key, value)
		} else {
			to.Mutable(fd).Map().Clear(key)
		}
	case from.Has(fd):
		to.Set(fd, from.Get(fd))
	default:
		to.Clear(fd)
	}
}
