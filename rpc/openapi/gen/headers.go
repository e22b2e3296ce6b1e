package main

// requestHeaders are the headers that every call accepts.
var requestHeaders = object{
	"X-Request-Id": object{
		"in": "header", "name": "X-Request-Id", "schema": object{"type": "string"},
		"description": "Recorded in the call's events and returned. The server generates one if it is missing.",
	},
	"Carillon-Redact": object{
		"in": "header", "name": "Carillon-Redact", "schema": object{"type": "string", "enum": []string{"audited"}},
		"description": "Redact protected fields where returning them would write an audit record.",
	},
}

var responseHeaders = object{
	"X-Request-Id": object{"schema": object{"type": "string"}, "description": "The request's id, which the server's log also has."},
	"Carillon-Warning": object{
		"schema":      object{"type": "string"},
		"description": "A JSON object with `code` and `message`, if the call may not do what its caller expects. There is one header for each warning.",
	},
	"Carillon-Max-Level": object{
		"schema": object{"type": "integer"}, "description": "The highest state machine level that the node supports.",
	},
	"Carillon-Staleness-Ms": object{
		"schema": object{"type": "integer"}, "description": "The age of a stale read in milliseconds. It is missing if the age is unknown.",
	},
	"Retry-After": object{"schema": object{"type": "integer"}, "description": "The seconds to wait before a retry, with status 429 or 503."},
}

// headerRefs returns the headers of a response, given keys of responseHeaders.
func headerRefs(names ...string) object {
	headers := object{}
	for _, name := range names {
		headers[name] = ref("headers", name)
	}
	return headers
}
