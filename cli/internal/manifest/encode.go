package manifest

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// encode converts a job to a node that decodes to the same job.
func encode(job Job) *node {
	n := encodeMessage(job.Spec.ProtoReflect())
	rewritePayload(n, job.Spec)
	for i, step := range job.Spec.GetSteps() {
		rewritePayload(n.get(fieldSteps).items[i], step)
	}
	if pause := encodeMessage(job.Pause.ProtoReflect()); len(pause.keys) > 0 {
		n.add(fieldPause, pause)
	}
	if job.Version != 0 {
		n.add(fieldVersion, &node{kind: number, text: fmt.Sprint(job.Version)})
	}
	return n
}

// payloadOwner is a job or a step.
type payloadOwner interface {
	GetPayload() []byte
	GetPayloadJson() string
	GetContentType() string
}

// rewritePayload gives the payload in n, which encodes owner, its most readable form.
func rewritePayload(n *node, owner payloadOwner) {
	for i, k := range n.keys {
		switch k.name {
		case fieldPayload:
			n.keys[i].name, n.items[i] = encodePayload(owner.GetPayload(), owner.GetContentType())
		case fieldPayloadJSON:
			n.keys[i].name, n.items[i] = encodePayload([]byte(owner.GetPayloadJson()), "application/json")
		}
	}
}

func encodeMessage(m protoreflect.Message) *node {
	n := &node{kind: mapping}
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		if field := fields.Get(i); m.Has(field) && !slices.Contains(creationFields, field.JSONName()) {
			n.add(field.JSONName(), encodeField(field, m.Get(field)))
		}
	}
	return n
}

func encodeField(field protoreflect.FieldDescriptor, v protoreflect.Value) *node {
	switch {
	case field.IsList():
		n := &node{kind: list}
		for i := range v.List().Len() {
			n.items = append(n.items, encodeValue(field, v.List().Get(i)))
		}
		return n
	case field.IsMap():
		n := &node{kind: mapping}
		pairs := v.Map()
		for _, k := range sortedKeys(pairs) {
			n.add(k, encodeValue(field.MapValue(), pairs.Get(protoreflect.ValueOfString(k).MapKey())))
		}
		return n
	}
	return encodeValue(field, v)
}

func sortedKeys(pairs protoreflect.Map) []string {
	var keys []string
	pairs.Range(func(k protoreflect.MapKey, _ protoreflect.Value) bool {
		keys = append(keys, k.String())
		return true
	})
	slices.Sort(keys)
	return keys
}

func encodeValue(field protoreflect.FieldDescriptor, v protoreflect.Value) *node {
	switch field.Kind() {
	case protoreflect.StringKind:
		return &node{kind: text, text: v.String()}
	case protoreflect.BytesKind:
		return &node{kind: text, text: base64.StdEncoding.EncodeToString(v.Bytes())}
	case protoreflect.BoolKind:
		return &node{kind: boolean, text: fmt.Sprint(v.Bool())}
	case protoreflect.EnumKind:
		return &node{kind: text, text: enumName(field.Enum(), v.Enum())}
	case protoreflect.Uint32Kind, protoreflect.Uint64Kind:
		return &node{kind: number, text: fmt.Sprint(v.Uint())}
	case protoreflect.MessageKind:
		switch of := v.Message().Interface().(type) {
		case *durationpb.Duration:
			return &node{kind: text, text: FormatDuration(of.AsDuration())}
		case *timestamppb.Timestamp:
			return &node{kind: plain, text: of.AsTime().Format(time.RFC3339Nano)}
		}
		return encodeMessage(v.Message())
	default:
		panic(fmt.Sprintf("%s: unsupported field kind %s", field.FullName(), field.Kind()))
	}
}

// encodePayload writes a payload in a human-readable form if that form preserves every byte.
func encodePayload(body []byte, contentType string) (name string, n *node) {
	if contentType == "application/json" || strings.HasSuffix(contentType, "+json") {
		if n := payloadAsJSON(body); n != nil {
			return fieldPayloadJSON, n
		}
	}
	if isText(body) {
		return fieldPayloadText, &node{kind: text, text: string(body)}
	}
	return fieldPayload, &node{kind: text, text: base64.StdEncoding.EncodeToString(body)}
}

// payloadAsJSON parses a payload. It returns nil unless the result can be written in a job and read back to the same bytes.
func payloadAsJSON(body []byte) (n *node) {
	keep := func(doc *node) error { n = doc; return nil }
	if err := parseJSON(newSource(bytes.NewReader(body), newBudget(defaultLimits)), keep, nil); err != nil || n == nil {
		return nil
	}
	// In a file the payload is nested in a job or its step, and every value is indented on a line or two of its own.
	const jobDepth = 5
	indented := n.values * 4 * int64(n.height+jobDepth+1)
	if n.height+jobDepth > maxDepth || indented > defaultLimits.unitBytes/2 {
		return nil
	}
	if again, fault := compactJSON(n); fault != nil || !bytes.Equal(again, body) {
		return nil
	}
	return n
}

// isText reports whether the bytes are human-readable text.
func isText(b []byte) bool {
	return utf8.Valid(b) && !bytes.ContainsFunc(b, func(r rune) bool { return !unicode.IsPrint(r) && r != '\n' && r != '\t' })
}
