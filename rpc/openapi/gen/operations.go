package main

import (
	"fmt"
	"strings"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// binding is the REST route of a method.
type binding struct {
	method *protogen.Method
	// verb is the HTTP method in lower case.
	verb, path string
	// bodyField is the name of the request's field that the body sets. It is "*" for all fields, and empty without a body.
	bodyField string
	// request and response are the messages in the bodies. request is nil without a body.
	request, response *protogen.Message
}

// newBinding reads a method's google.api.http option.
func newBinding(method *protogen.Method) (*binding, error) {
	rule := proto.GetExtension(method.Desc.Options(), annotations.E_Http).(*annotations.HttpRule)
	b := &binding{method: method, bodyField: rule.GetBody(), response: method.Output}
	for verb, path := range map[string]string{
		"get": rule.GetGet(), "post": rule.GetPost(), "put": rule.GetPut(), "patch": rule.GetPatch(), "delete": rule.GetDelete(),
	} {
		if path != "" {
			b.verb, b.path = verb, path
		}
	}
	if b.path == "" {
		return nil, fmt.Errorf("describe %s: it has no google.api.http option with a supported verb", method.Desc.FullName())
	}
	var err error
	if b.bodyField == "*" {
		b.request = method.Input
	} else if b.bodyField != "" {
		if b.request, err = messageOfField(method.Input, b.bodyField); err != nil {
			return nil, err
		}
	}
	if rule.GetResponseBody() != "" {
		b.response, err = messageOfField(method.Output, rule.GetResponseBody())
	}
	return b, err
}

func messageOfField(m *protogen.Message, name string) (*protogen.Message, error) {
	for _, field := range m.Fields {
		if string(field.Desc.Name()) == name && field.Message != nil {
			return field.Message, nil
		}
	}
	return nil, fmt.Errorf("describe %s: the body %q is not one of its message fields", m.Desc.FullName(), name)
}

func (b *binding) operation(types *schemas) object {
	operation := object{
		"operationId": b.method.Desc.Name(),
		"summary":     b.method.Desc.Name(),
		"tags":        []any{b.method.Parent.Desc.Name()},
		"parameters":  append(b.parameters(types), ref("parameters", "X-Request-Id"), ref("parameters", "Carillon-Redact")),
		"responses": object{
			"200": object{
				"description": "The call succeeded.",
				"headers":     headerRefs(b.successHeaders()...),
				"content":     jsonContent(types.message(b.response)),
			},
			"4XX":     ref("responses", "Error"),
			"default": ref("responses", "Error"),
		},
	}
	if b.request != nil {
		// The body is not required, because the server takes a missing one for an empty message.
		operation["requestBody"] = object{"content": jsonContent(types.message(b.request))}
	}
	return described(operation, comment(b.method.Comments))
}

// successHeaders names the headers that a successful response may have.
func (b *binding) successHeaders() []string {
	names := []string{"X-Request-Id", "Carillon-Warning"}
	if b.method.Input.Desc.Fields().ByName("max_staleness") != nil {
		names = append(names, "Carillon-Staleness-Ms")
	}
	if b.method.Desc.Name() == "GetClock" {
		names = append(names, "Carillon-Max-Level")
	}
	return names
}

// parameters describes the fields of the request that the path, the query or a header sets.
func (b *binding) parameters(types *schemas) (list []object) {
	keyField := proto.GetExtension(b.method.Desc.Options(), carillonv1.E_Call).(*carillonv1.CallFacts).GetRetryKey()
	for _, field := range b.method.Input.Fields {
		switch name := string(field.Desc.Name()); {
		case strings.Contains(b.path, "{"+name+"}"):
			inPath := parameter("path", name, field, types)
			inPath["required"] = true
			list = append(list, inPath)
		case name == keyField:
			// The query may set it too, but generated clients would give both parameters the same name.
			list = append(list, parameter("header", "Idempotency-Key", field, types))
		case b.bodyField == "*" || b.bodyField == name:
		case field.Message != nil && wellKnown[field.Message.Desc.FullName()] == nil:
			for _, nested := range field.Message.Fields {
				list = append(list, parameter("query", field.Desc.JSONName()+"."+nested.Desc.JSONName(), nested, types))
			}
		default:
			list = append(list, parameter("query", field.Desc.JSONName(), field, types))
		}
	}
	return list
}

func parameter(in, name string, field *protogen.Field, types *schemas) object {
	return described(object{"in": in, "name": name, "schema": types.field(field)}, comment(field.Comments))
}
