package callspec

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Revision is the revision of the API that this build understands. Every release has its own, starting with 1.
const Revision = 6

// Need says that a request needs a server of at least some revision.
type Need struct {
	Revision uint32
	// Field names what an older server would ignore, such as "items[2].job.unique_key".
	Field string
}

// Needs returns the newest part of req that a server of the given revision would ignore, leaving out hints. It returns the zero Need
// if there is none. It reads only the fields that are newer than that revision, so for a current server it costs nearly nothing.
func (c *Call) Needs(req proto.Message, revision uint32) Need {
	need := c.additions.find(req.ProtoReflect(), revision)
	update, ok := req.(interface{ GetUpdateMask() *fieldmaskpb.FieldMask })
	if !ok {
		return need
	}
	// A mask can name a field that is unset, to clear it. Its paths start in the patch, the only message with additions.
	for _, patch := range c.additions {
		for _, path := range update.GetUpdateMask().GetPaths() {
			fields, _ := resolve(patch.field.Message(), strings.TrimSpace(path)) // the rest is a map key, or the server rejects it
			for _, fd := range fields {
				if r := required(sinceOf(fd)); r > max(revision, need.Revision) {
					need = Need{r, path + " in update_mask"}
				}
			}
		}
	}
	return need
}

// addition is a field that was added after the first revision, or that can hold something that was.
type addition struct {
	field protoreflect.FieldDescriptor
	// onlyWith is nil unless the field matters only if that one is set.
	onlyWith protoreflect.FieldDescriptor
	// own is the revision that the field itself needs, and newest the highest that any value of it needs.
	own, newest uint32
	values      map[protoreflect.EnumNumber]Need
	nested      additions
}

// additions are those of one message.
type additions []addition

func sinceOf(fd protoreflect.FieldDescriptor) *v1.Since {
	return proto.GetExtension(fd.Options(), v1.E_Since).(*v1.Since)
}

func required(since *v1.Since) uint32 {
	if since.GetHint() {
		return 0
	}
	return since.GetRevision()
}

// additionsOf relies on two properties of requests, which a test checks: no message contains itself, and maps hold only scalars.
func additionsOf(message protoreflect.MessageDescriptor) (all additions) {
	fields := message.Fields()
	for i := range fields.Len() {
		fd := fields.Get(i)
		since := sinceOf(fd)
		a := addition{field: fd, onlyWith: fields.ByName(protoreflect.Name(since.GetOnlyWith())), own: required(since), newest: required(since)}
		switch {
		case fd.Enum() != nil:
			a.values = map[protoreflect.EnumNumber]Need{}
			for k := range fd.Enum().Values().Len() {
				value := fd.Enum().Values().Get(k)
				if r := required(proto.GetExtension(value.Options(), v1.E_ValueSince).(*v1.Since)); r > 0 {
					a.values[value.Number()], a.newest = Need{r, " = " + string(value.Name())}, max(a.newest, r)
				}
			}
		case fd.Message() != nil && !since.GetHint():
			a.nested = additionsOf(fd.Message())
			for _, inner := range a.nested {
				a.newest = max(a.newest, inner.newest)
			}
		}
		if a.newest > 0 {
			all = append(all, a)
		}
	}
	return all
}

// find returns the first of the newest additions in m, if it is newer than revision.
func (all additions) find(m protoreflect.Message, revision uint32) (need Need) {
	for i := range all {
		a := &all[i]
		if a.newest <= revision || !m.Has(a.field) || a.onlyWith != nil && !m.Has(a.onlyWith) {
			continue
		}
		name, value := string(a.field.Name()), m.Get(a.field)
		if a.field.Kind() == protoreflect.BoolKind && !a.field.IsList() && !value.Bool() {
			continue // a server without a feature already has it turned off
		}
		if a.own > revision {
			need, revision = Need{a.own, name}, a.own
		}
		if !a.field.IsList() {
			if inner := a.findIn(value, revision); inner.Revision > revision {
				need, revision = Need{inner.Revision, name + inner.Field}, inner.Revision
			}
			continue
		}
		for k, items := 0, value.List(); k < items.Len() && a.newest > revision; k++ {
			if inner := a.findIn(items.Get(k), revision); inner.Revision > revision {
				need, revision = Need{inner.Revision, fmt.Sprintf("%s[%d]%s", name, k, inner.Field)}, inner.Revision
			}
		}
	}
	return need
}

// findIn returns what one value of the field needs. The result's Field is to be appended to the field's name.
func (a *addition) findIn(value protoreflect.Value, revision uint32) Need {
	if a.values != nil {
		return a.values[value.Enum()]
	}
	if a.nested != nil {
		if need := a.nested.find(value.Message(), revision); need.Revision > 0 {
			return Need{need.Revision, "." + need.Field}
		}
	}
	return Need{}
}
