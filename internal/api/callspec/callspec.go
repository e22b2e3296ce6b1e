// Package callspec reads the facts that the proto files declare about each call of the public API; see
// proto/carillon/v1/options.proto. The server derives authorization, auditing and limits from them, and the client derives which
// calls it may retry. Everything in it is safe for concurrent use.
package callspec

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Revision is the revision of the API that this build serves. Every release has its own, starting with 1.
const Revision = 6

// Call holds the facts about one call, with the fields that they name resolved. It must not be modified.
type Call struct {
	*v1.CallFacts
	Service protoreflect.Name
	// MaxRequestBytes is the limit that the call's service declares, or 0 if the service carries payloads.
	MaxRequestBytes int
	// PageSize is the request's field page_size, or nil.
	PageSize protoreflect.FieldDescriptor
	// Kind and Name are the two parts of Target.
	Kind string
	Name Field
	// Tenant and Queue are TenantField and QueueField.
	Tenant, Queue Field
	// Key is RetryKey.
	Key Field

	retryIfSet, retryUnlessSet Field
}

// Of returns the facts about a method. It fails if they are missing or incomplete, or name a field that the request lacks.
func Of(method protoreflect.MethodDescriptor) (*Call, error) {
	facts := proto.GetExtension(method.Options(), v1.E_Call).(*v1.CallFacts)
	if facts.GetPermission() == 0 || facts.GetScope() == 0 {
		return nil, fmt.Errorf("%s needs option (call) with a permission and a scope", method.FullName())
	}
	if isConditional := facts.RetryKey+facts.RetryIfSet+facts.RetryUnlessSet != ""; isConditional == (facts.Retry != 0) {
		return nil, fmt.Errorf("%s needs either retry or a condition for it in option (call)", method.FullName())
	}
	errs := []error{checkQuota(method, facts), checkRequestBound(method), checkPage(method, facts)}
	field := func(path string) Field {
		f, ok := resolve(method.Input(), path)
		if !ok {
			errs = append(errs, fmt.Errorf("option (call) of %s names %q, which is not a field of the request", method.FullName(), path))
		}
		return f
	}
	kind, name, _ := strings.Cut(facts.Target, "/")
	c := &Call{
		CallFacts:       facts,
		Service:         method.Parent().Name(),
		MaxRequestBytes: int(proto.GetExtension(method.Parent().Options(), v1.E_MaxRequestKib).(uint32)) << 10,
		PageSize:        method.Input().Fields().ByName("page_size"),
		Kind:            kind, Name: field(strings.Trim(name, "{}")), Tenant: field(facts.TenantField), Queue: field(facts.QueueField),
		Key: field(facts.RetryKey), retryIfSet: field(facts.RetryIfSet), retryUnlessSet: field(facts.RetryUnlessSet),
	}
	return c, errors.Join(errs...)
}

// Methods returns every method of the public API, ordered by service and name.
func Methods() (all []protoreflect.MethodDescriptor) {
	protoregistry.GlobalFiles.RangeFilesByPackage("carillon.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for k := range methods.Len() {
				all = append(all, methods.Get(k))
			}
		}
		return true
	})
	slices.SortFunc(all, func(a, b protoreflect.MethodDescriptor) int {
		return strings.Compare(string(a.FullName()), string(b.FullName()))
	})
	return all
}

// byRequest relies on buf lint, which gives every method a request type of its own.
var byRequest = sync.OnceValue(func() map[protoreflect.MessageDescriptor]*Call {
	calls := map[protoreflect.MessageDescriptor]*Call{}
	for _, method := range Methods() {
		c, err := Of(method)
		if err != nil {
			panic(err) // no server starts with these proto files either
		}
		calls[method.Input()] = c
	}
	return calls
})

// ForRequest returns the facts about the call that takes req, or nil if there is no such call.
func ForRequest(req proto.Message) *Call { return byRequest()[req.ProtoReflect().Descriptor()] }

// IsSafeToRetry reports whether sending req twice has the same effect as sending it once.
func (c *Call) IsSafeToRetry(req proto.Message) bool {
	m := req.ProtoReflect()
	return c.Retry == v1.CallFacts_RETRY_SAFE || c.Key.isSet(m) || c.retryIfSet.isSet(m) ||
		c.retryUnlessSet != nil && !c.retryUnlessSet.isSet(m)
}

// Field is the path to a field of a request. It is nil if the facts name none.
type Field []protoreflect.FieldDescriptor

// resolve looks up a path of proto or JSON names. If it fails, it returns the part that it found.
func resolve(in protoreflect.MessageDescriptor, path string) (f Field, ok bool) {
	if path == "" {
		return nil, true
	}
	for name := range strings.SplitSeq(path, ".") {
		if in == nil {
			return f, false
		}
		fd := in.Fields().ByName(protoreflect.Name(name))
		if fd == nil {
			if fd = in.Fields().ByJSONName(name); fd == nil {
				return f, false
			}
		}
		f, in = append(f, fd), fd.Message()
	}
	return f, true
}

// In returns the field's value in req as text, or "" if f is nil. The path must not lead through a list.
func (f Field) In(req proto.Message) string {
	if f == nil {
		return ""
	}
	value := protoreflect.ValueOfMessage(req.ProtoReflect())
	for _, fd := range f {
		value = value.Message().Get(fd)
	}
	return value.String()
}

// isSet reports whether m sets the field. In a list, every item must.
func (f Field) isSet(m protoreflect.Message) bool {
	switch {
	case len(f) <= 1:
		return f != nil && m.Has(f[0])
	case !f[0].IsList():
		return f[1:].isSet(m.Get(f[0]).Message())
	}
	items := m.Get(f[0]).List()
	for i := range items.Len() {
		if !f[1:].isSet(items.Get(i).Message()) {
			return false
		}
	}
	return true
}
