package main

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/compiler/protogen"
)

// errorCodes are the codes of the Connect protocol.
var errorCodes = []string{
	"canceled", "unknown", "invalid_argument", "deadline_exceeded", "not_found", "already_exists", "permission_denied",
	"resource_exhausted", "failed_precondition", "aborted", "out_of_range", "unimplemented", "internal", "unavailable", "data_loss",
	"unauthenticated",
}

// errorDetails are the messages that the server attaches to errors.
var errorDetails = []string{"FieldViolation", "IdempotencyConflict", "RetryHint", "VersionConflict"}

// errorResponse describes the response of every failed call, and adds its schemas to types. messages must include errorDetails.
func errorResponse(messages []*protogen.Message, types *schemas) (object, error) {
	var details []object
	byType := object{}
	for _, name := range errorDetails {
		i := slices.IndexFunc(messages, func(m *protogen.Message) bool { return m.GoIdent.GoName == name })
		if i < 0 {
			return nil, fmt.Errorf("describe errors: there is no message %s", name)
		}
		fullName := string(messages[i].Desc.FullName())
		properties := types.properties(messages[i])
		properties["@type"] = object{"type": "string", "enum": []string{fullName}}
		schema := object{"type": "object", "required": []string{"@type"}, "properties": properties}
		types.named[name+"Detail"] = described(schema, comment(messages[i].Comments))
		detail := ref("schemas", name+"Detail")
		details, byType[fullName] = append(details, detail), detail["$ref"]
	}
	types.named["ErrorDetail"] = object{"oneOf": details, "discriminator": object{"propertyName": "@type", "mapping": byType}}
	types.named["Error"] = object{
		"type": "object", "required": []string{"code", "message"},
		"properties": object{
			"code":    object{"type": "string", "enum": errorCodes},
			"message": object{"type": "string", "description": "A human-readable description."},
			"details": object{"type": "array", "items": ref("schemas", "ErrorDetail")},
		},
	}
	return object{
		"description": "The call failed. After `deadline_exceeded`, or `unavailable` without a RetryHint, its outcome is unknown.",
		"headers":     headerRefs("X-Request-Id", "Retry-After"),
		"content":     jsonContent(ref("schemas", "Error")),
	}, nil
}
