// Package openapi holds the OpenAPI document of the REST API, which `make gen` generates from the proto files with the program in
// ./gen. Package rpc serves it. The handler is safe for concurrent use.
//
// The package is not stable: any release may change it.
package openapi

import (
	_ "embed"
	"net/http"
	"strings"
	"time"
)

// Path is where a node serves the document.
const Path = "/openapi.json"

//go:embed openapi.json
var document string

// Serve responds with the document.
func Serve(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	http.ServeContent(w, r, "", time.Time{}, strings.NewReader(document))
}
