// Gen is a protoc plugin that writes openapi.json, the OpenAPI 3.0 document of the REST API. `make gen` runs it through buf.
//
// General-purpose generators describe grpc-gateway's dialect of REST. Carillon's differs in its error body, its Idempotency-Key
// header and its *_json fields, which hold JSON values instead of strings. This program follows the rules of rpc/internal/transport/route.go and
// rpc/internal/transport/rest.go, and the tests of package openapi compare its output with a running node.
package main

import (
	"encoding/json"

	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/types/pluginpb"

	"github.com/carillon-scheduler/carillon/internal/base/version"
)

const introduction = `The REST API of Carillon, a distributed job scheduler.

This document describes the canonical forms, which all responses use. Requests may also use snake-case field names and shorter forms, ` +
	`such as "5m" for a duration. Responses omit fields that have their default value. Later versions add fields and enum values, ` +
	`so ignore those that you do not know.`

var license = object{"name": "Apache-2.0", "url": "https://www.apache.org/licenses/LICENSE-2.0"}

// object is a JSON object of the document. Its keys are written in sorted order, so the output is reproducible.
type object = map[string]any

func main() {
	protogen.Options{}.Run(func(plugin *protogen.Plugin) error {
		plugin.SupportedFeatures = uint64(pluginpb.CodeGeneratorResponse_FEATURE_PROTO3_OPTIONAL)
		doc, err := newDocument(plugin.Files)
		if err != nil {
			return err
		}
		out := json.NewEncoder(plugin.NewGeneratedFile("openapi.json", ""))
		out.SetEscapeHTML(false)
		out.SetIndent("", "  ")
		return out.Encode(doc)
	})
}

// document is the top level of an OpenAPI document, in the customary order.
type document struct {
	OpenAPI    string            `json:"openapi"`
	Info       object            `json:"info"`
	Servers    []object          `json:"servers"`
	Security   []object          `json:"security"`
	Tags       []object          `json:"tags"`
	Paths      map[string]object `json:"paths"`
	Components object            `json:"components"`
}

// newDocument describes the services of the files that the plugin was asked to generate.
func newDocument(files []*protogen.File) (*document, error) {
	doc := &document{
		OpenAPI: "3.0.3",
		Info:    object{"title": "Carillon", "version": version.Source, "description": introduction, "license": license},
		Servers: []object{{"url": "/", "description": "The node that served this document"}},
		// The empty alternative is a caller with a client certificate, or any caller while authentication is not enforced.
		Security: []object{{"bearer": []string{}}, {}},
		Paths:    map[string]object{},
	}
	types := newSchemas()
	var messages []*protogen.Message
	for _, file := range files {
		if !file.Generate {
			continue
		}
		messages = append(messages, file.Messages...)
		for _, service := range file.Services {
			if err := doc.addService(service, types); err != nil {
				return nil, err
			}
		}
	}
	failure, err := errorResponse(messages, types)
	if err != nil {
		return nil, err
	}
	doc.Components = object{
		"schemas":         types.named,
		"responses":       object{"Error": failure},
		"parameters":      requestHeaders,
		"headers":         responseHeaders,
		"securitySchemes": object{"bearer": object{"type": "http", "scheme": "bearer", "description": "An API token or a JWT."}},
	}
	return doc, types.err
}

func (d *document) addService(service *protogen.Service, types *schemas) error {
	d.Tags = append(d.Tags, described(object{"name": service.Desc.Name()}, comment(service.Comments)))
	for _, method := range service.Methods {
		b, err := newBinding(method)
		if err != nil {
			return err
		}
		if d.Paths[b.path] == nil {
			d.Paths[b.path] = object{}
		}
		d.Paths[b.path][b.verb] = b.operation(types)
	}
	return nil
}

// ref refers to a component, such as the schema "Job".
func ref(kind, name string) object { return object{"$ref": "#/components/" + kind + "/" + name} }

// jsonContent is the content of a request or response whose body has the given schema.
func jsonContent(schema object) object { return object{"application/json": object{"schema": schema}} }
