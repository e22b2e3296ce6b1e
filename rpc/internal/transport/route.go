package transport

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/fieldmaskpb"
)

// route is one google.api.http binding: a verb and a path, and where the request's fields come from.
type route struct {
	verb    string
	pattern string
	method  *Method
	// segments are the parts of the path. An empty segment is a placeholder for the next field in params.
	segments []string
	params   []protoreflect.FieldDescriptor
	// hasBody reports that the route takes a request body. The body sets the field body or, if that is nil, every field not
	// in params. The remaining fields come from the query, under their proto or JSON names. The fields of a nested
	// message have dotted names, such as filter.job_id.
	hasBody bool
	body    protoreflect.FieldDescriptor
	query   map[string]queryParam
	// responseBody is the field of the response to send, or nil for the whole message.
	responseBody protoreflect.FieldDescriptor
}

// queryParam is a field that the query may set. parent is the request's field that contains it, or nil.
type queryParam struct{ parent, field protoreflect.FieldDescriptor }

// newRoute reads the binding of a method. It fails for what rest cannot serve, so that a mistake in the proto shows when
// the server starts.
func newRoute(m *Method) (*route, error) {
	rule, ok := proto.GetExtension(m.schema.Options(), annotations.E_Http).(*annotations.HttpRule)
	if !ok || rule == nil {
		return nil, fmt.Errorf("bind %s: no google.api.http option", m.procedure)
	}
	rt := &route{method: m}
	switch pattern := rule.Pattern.(type) {
	case *annotations.HttpRule_Get:
		rt.verb, rt.pattern = http.MethodGet, pattern.Get
	case *annotations.HttpRule_Post:
		rt.verb, rt.pattern = http.MethodPost, pattern.Post
	case *annotations.HttpRule_Put:
		rt.verb, rt.pattern = http.MethodPut, pattern.Put
	case *annotations.HttpRule_Patch:
		rt.verb, rt.pattern = http.MethodPatch, pattern.Patch
	case *annotations.HttpRule_Delete:
		rt.verb, rt.pattern = http.MethodDelete, pattern.Delete
	default:
		return nil, fmt.Errorf("bind %s: verb %T is not served", m.procedure, rule.Pattern)
	}
	if len(rule.AdditionalBindings) > 0 {
		return nil, fmt.Errorf("bind %s: only one binding is served", m.procedure)
	}
	if err := rt.bindBodies(rule); err != nil {
		return nil, err
	}
	if err := rt.bindPath(); err != nil {
		return nil, err
	}
	return rt, rt.bindQuery()
}

// bindBodies finds the fields that form the request body and the response body.
func (rt *route) bindBodies(rule *annotations.HttpRule) error {
	in, out := rt.method.schema.Input().Fields(), rt.method.schema.Output().Fields()
	rt.hasBody = rule.Body != ""
	if rt.hasBody && rule.Body != "*" {
		if rt.body = in.ByName(protoreflect.Name(rule.Body)); !isSingleMessage(rt.body) {
			return fmt.Errorf("bind %s: body %q is not a message field", rt.method.procedure, rule.Body)
		}
	}
	if rule.ResponseBody != "" {
		if rt.responseBody = out.ByName(protoreflect.Name(rule.ResponseBody)); !isSingleMessage(rt.responseBody) {
			return fmt.Errorf("bind %s: response body %q is not a message field", rt.method.procedure, rule.ResponseBody)
		}
	}
	return nil
}

func isSingleMessage(field protoreflect.FieldDescriptor) bool {
	return field != nil && field.Message() != nil && field.Cardinality() != protoreflect.Repeated
}

// bindPath splits the pattern and finds the fields of its {names}.
func (rt *route) bindPath() error {
	for segment := range strings.SplitSeq(strings.TrimPrefix(rt.pattern, "/"), "/") {
		if !strings.HasPrefix(segment, "{") {
			rt.segments = append(rt.segments, segment)
			continue
		}
		name := strings.Trim(segment, "{}")
		field := rt.method.schema.Input().Fields().ByName(protoreflect.Name(name))
		if field == nil || field.Kind() != protoreflect.StringKind || field.IsList() {
			return fmt.Errorf("bind %s: %s names no string field", rt.method.procedure, segment)
		}
		rt.segments = append(rt.segments, "")
		rt.params = append(rt.params, field)
	}
	return nil
}

// bindQuery collects the fields that the query may set.
func (rt *route) bindQuery() error {
	if rt.hasBody && rt.body == nil {
		return nil
	}
	rt.query = map[string]queryParam{}
	fields := rt.method.schema.Input().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		if field == rt.body || slices.Contains(rt.params, field) {
			continue
		}
		if isQueryKind(field) {
			rt.query[string(field.Name())] = queryParam{field: field}
			rt.query[field.JSONName()] = queryParam{field: field}
		} else if !rt.bindNested(field) {
			return fmt.Errorf("bind %s: field %s cannot be a query parameter", rt.method.procedure, field.Name())
		}
	}
	return nil
}

// bindNested collects the fields of a nested message, and reports whether the query can set all of them.
func (rt *route) bindNested(parent protoreflect.FieldDescriptor) bool {
	if !isSingleMessage(parent) {
		return false
	}
	fields := parent.Message().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		if !isQueryKind(field) {
			return false
		}
		rt.query[string(parent.Name()+"."+field.Name())] = queryParam{parent, field}
		rt.query[parent.JSONName()+"."+field.JSONName()] = queryParam{parent, field}
	}
	return true
}

// isQueryKind reports whether parseScalar reads the field's kind.
func isQueryKind(field protoreflect.FieldDescriptor) bool {
	switch field.Kind() {
	case protoreflect.StringKind, protoreflect.BoolKind, protoreflect.Int32Kind, protoreflect.Uint32Kind,
		protoreflect.Uint64Kind, protoreflect.EnumKind:
		return true
	case protoreflect.MessageKind:
		name := field.Message().FullName()
		return !field.IsList() && (name == fieldMaskName || name == timestampName || name == "google.protobuf.Duration")
	}
	return false
}

// fieldMaskName identifies FieldMask, which a query gives as comma-separated names. The only other message that a query may
// set is Timestamp.
var fieldMaskName = (&fieldmaskpb.FieldMask{}).ProtoReflect().Descriptor().FullName()

// sortRoutes puts routes with fewer parameters first, so that the more specific of two matches wins.
func sortRoutes(routes []*route) {
	slices.SortStableFunc(routes, func(a, b *route) int { return len(a.params) - len(b.params) })
}

// matchRoute finds a request's route and path parameters. If the path matches but the verb does not, allowed lists the verbs
// that would. The first match wins, so routes must be sorted.
func matchRoute(routes []*route, verb, escapedPath string) (found *route, values, allowed []string) {
	segments := strings.Split(strings.TrimPrefix(escapedPath, "/"), "/")
	for _, rt := range routes {
		taken, ok := rt.match(segments)
		switch {
		case !ok:
		case rt.verb == verb:
			return rt, taken, nil
		case !slices.Contains(allowed, rt.verb):
			allowed = append(allowed, rt.verb)
		}
	}
	return nil, nil, allowed
}

// match returns the values of the path's {names}, unescaped.
func (rt *route) match(segments []string) (values []string, ok bool) {
	if len(segments) != len(rt.segments) {
		return nil, false
	}
	for i, want := range rt.segments {
		if want != "" && want != segments[i] {
			return nil, false
		}
	}
	for i, want := range rt.segments {
		if want != "" {
			continue
		}
		value, err := url.PathUnescape(segments[i])
		if err != nil {
			return nil, false
		}
		values = append(values, value)
	}
	return values, true
}
