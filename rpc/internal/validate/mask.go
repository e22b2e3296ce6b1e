package validate

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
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
	for in, rest := patch, text; ; {
		name, tail, more := strings.Cut(rest, ".")
		name = strings.TrimSpace(name)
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

// Update is what a request changes. It is the same for jobs, queues and tenants.
type Update struct {
	// Fields are the top-level fields that change, in declaration order.
	Fields []string
	// Paths are the parts that change, sorted, within those fields that are not replaced as a whole.
	Paths []MaskPath
}

// PresentPaths returns a path for each value in a patch: each entry of a map, and each field that has no fields itself. Such a mask
// keeps everything that the patch omits.
func PresentPaths(patch protoreflect.Message) (paths []MaskPath) {
	fields := patch.Descriptor().Fields()
	for i := range fields.Len() {
		fd := fields.Get(i)
		here := []protoreflect.FieldDescriptor{fd}
		switch {
		case !patch.Has(fd):
		case fd.IsMap():
			for key := range patch.Get(fd).Map().Range {
				paths = append(paths, MaskPath{here, key.String()})
			}
		case HasSubfields(fd) && !isOneShot(patch.Get(fd).Message()):
			for _, inner := range PresentPaths(patch.Get(fd).Message()) {
				paths = append(paths, MaskPath{slices.Concat(here, inner.Fields), inner.key})
			}
		default:
			paths = append(paths, MaskPath{Fields: here})
		}
	}
	return paths
}

// isOneShot reports whether m is a schedule with a single time, which leaves nothing of the old schedule to keep.
func isOneShot(m protoreflect.Message) bool {
	s, _ := m.Interface().(*carillonv1.Schedule)
	return s.GetAt() != nil || s.GetDelay() != nil
}

// Mask resolves an update mask or, if it is empty, the values that are present in patch. field is the patch's path in the request.
func (v *Violations) Mask(field string, mask *fieldmaskpb.FieldMask, patch protoreflect.Message) (u Update) {
	var paths []MaskPath
	for _, text := range mask.GetPaths() {
		if path, err := resolvePath(patch.Descriptor(), text, field); err != nil {
			v.Add("update_mask", "names %q, %v", text, err)
		} else {
			paths = append(paths, path)
		}
	}
	if len(mask.GetPaths()) == 0 {
		paths = PresentPaths(patch)
	}
	named, whole := map[protoreflect.Name]bool{}, map[protoreflect.Name]bool{}
	for _, path := range paths {
		top := path.Fields[0].Name()
		named[top] = true
		if path.isNested() {
			u.Paths = append(u.Paths, path)
		} else {
			whole[top] = true
		}
	}
	if len(u.Paths) > limits.MaxMaskPaths {
		v.Add("update_mask", "has more than %d nested paths; replace labels or headers as a whole instead", limits.MaxMaskPaths)
		return Update{}
	}
	fields := patch.Descriptor().Fields()
	for i := range fields.Len() {
		if name := fields.Get(i).Name(); named[name] {
			u.Fields = append(u.Fields, string(name))
		}
	}
	if len(u.Fields) == 0 && len(v.List) == 0 {
		v.Add(field, "has no fields to update; to reset a field, name it in update_mask")
	}
	u.Paths = slices.DeleteFunc(u.Paths, func(p MaskPath) bool { return whole[p.Fields[0].Name()] })
	slices.SortFunc(u.Paths, func(a, b MaskPath) int { return strings.Compare(a.String(), b.String()) })
	u.Paths = slices.CompactFunc(u.Paths, func(a, b MaskPath) bool { return a.String() == b.String() })
	return u
}

// Names reports whether the update has a nested path, given in proto names.
func (u Update) Names(path string) bool {
	return slices.ContainsFunc(u.Paths, func(p MaskPath) bool { return p.String() == path })
}

// Overlay writes the values that the update takes from patch over base, which is a patch with the stored values.
func (u Update) Overlay(base, patch proto.Message) {
	to, from := base.ProtoReflect(), proto.Clone(patch).ProtoReflect()
	for _, name := range u.Fields {
		fd := to.Descriptor().Fields().ByName(protoreflect.Name(name))
		if !slices.ContainsFunc(u.Paths, func(p MaskPath) bool { return p.Fields[0] == fd }) {
			MaskPath{Fields: []protoreflect.FieldDescriptor{fd}}.Copy(to, from)
		}
	}
	for _, path := range u.Paths {
		path.Copy(to, from)
	}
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
