package manifest

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Change describes a field that differs between two jobs. Old or New is empty if that job does not have the field.
type Change struct {
	// Field is the field's path as written in a file, such as schedule.every.interval or labels.team.
	Field string `json:"field"`
	Old   string `json:"old,omitempty"`
	New   string `json:"new,omitempty"`
}

// Compare returns the fields that differ between two jobs, in field order. For lists, it reports added and removed elements.
func Compare(old, new *carillonv1.JobSpec) []Change {
	return compareMessage(old.ProtoReflect(), new.ProtoReflect(), "")
}

func compareMessage(a, b protoreflect.Message, path string) (changes []Change) {
	fields := a.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		at := join(path, field.JSONName())
		va, vb := a.Get(field), b.Get(field)
		switch {
		case a.Has(field) == b.Has(field) && va.Equal(vb):
		case field.IsMap():
			changes = append(changes, compareMap(va.Map(), vb.Map(), at)...)
		case at == fieldSteps:
			changes = append(changes, compareSteps(a.Interface().(*carillonv1.JobSpec).GetSteps(), b.Interface().(*carillonv1.JobSpec).GetSteps())...)
		case field.IsList():
			changes = append(changes, compareList(showList(field, va.List()), showList(field, vb.List()), at)...)
		case field.Kind() == protoreflect.MessageKind && !isScalar(field.Message()):
			inner := compareMessage(va.Message(), vb.Message(), at)
			if len(inner) == 0 { // one has it empty, the other not at all
				inner = []Change{{at, shown(a, field), shown(b, field)}}
			}
			changes = append(changes, inner...)
		default:
			changes = append(changes, Change{at, shown(a, field), shown(b, field)})
		}
	}
	return changes
}

// compareSteps matches steps by name. It reports a change in the list of names, and then the fields of new and changed steps.
func compareSteps(old, new []*carillonv1.Step) (changes []Change) {
	var oldNames, newNames []string
	for _, s := range old {
		oldNames = append(oldNames, s.GetName())
	}
	for _, s := range new {
		newNames = append(newNames, s.GetName())
		was := &carillonv1.Step{Name: s.GetName()}
		if i := slices.Index(oldNames, s.GetName()); i >= 0 {
			was = old[i]
		}
		changes = append(changes, compareMessage(was.ProtoReflect(), s.ProtoReflect(), join(fieldSteps, s.GetName()))...)
	}
	if slices.Equal(oldNames, newNames) {
		return changes
	}
	return append(compareList(oldNames, newNames, fieldSteps), changes...)
}

// isScalar reports whether a message is written as a single string.
func isScalar(md protoreflect.MessageDescriptor) bool {
	return md.FullName() == durationName || md.FullName() == timestampName
}

// shown formats a field's value as it is written in a file, or returns "" if the field is not set.
func shown(m protoreflect.Message, field protoreflect.FieldDescriptor) string {
	if !m.Has(field) {
		return ""
	}
	return showValue(field, m.Get(field))
}

func showValue(field protoreflect.FieldDescriptor, v protoreflect.Value) string {
	if field.Kind() == protoreflect.MessageKind && !isScalar(field.Message()) {
		return "{}"
	}
	if field.Kind() == protoreflect.BytesKind {
		return orQuotes(showBytes(v.Bytes()))
	}
	return orQuotes(encodeValue(field, v).text)
}

// showBytes formats a payload as text if it is short, and otherwise as its length and hash.
func showBytes(b []byte) string {
	const most = 60
	switch {
	case len(b) == 0:
		return ""
	case len(b) <= most && isText(b) && !bytes.ContainsAny(b, "\n\t"):
		return string(b)
	}
	sum := sha256.Sum256(b)
	return fmt.Sprintf("%d bytes, sha256 %x…", len(b), sum[:4])
}

func compareMap(a, b protoreflect.Map, path string) (changes []Change) {
	keys := append(sortedKeys(a), sortedKeys(b)...)
	slices.Sort(keys)
	for _, k := range slices.Compact(keys) {
		at := protoreflect.ValueOfString(k).MapKey()
		c := Change{Field: join(path, k)}
		if a.Has(at) {
			c.Old = orQuotes(a.Get(at).String())
		}
		if b.Has(at) {
			c.New = orQuotes(b.Get(at).String())
		}
		if c.Old != c.New {
			changes = append(changes, c)
		}
	}
	return changes
}

// orQuotes writes an empty string as a pair of quotes, to distinguish it from an absent value.
func orQuotes(s string) string { return cmp.Or(s, `""`) }

// compareList reports the elements that were removed from and added to a list. If only the order differs, it reports that.
func compareList(olds, news []string, path string) (changes []Change) {
	gone := slices.DeleteFunc(slices.Clone(olds), func(s string) bool { return slices.Contains(news, s) })
	added := slices.DeleteFunc(slices.Clone(news), func(s string) bool { return slices.Contains(olds, s) })
	if len(gone) == 0 && len(added) == 0 {
		return []Change{{path, fmt.Sprint(olds), fmt.Sprint(news)}}
	}
	if len(gone) == 1 && len(added) == 1 {
		return []Change{{path, gone[0], added[0]}}
	}
	for _, s := range gone {
		changes = append(changes, Change{Field: path, Old: s})
	}
	for _, s := range added {
		changes = append(changes, Change{Field: path, New: s})
	}
	return changes
}

func showList(field protoreflect.FieldDescriptor, l protoreflect.List) (all []string) {
	for i := range l.Len() {
		all = append(all, showValue(field, l.Get(i)))
	}
	return all
}
