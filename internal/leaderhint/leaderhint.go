// Package leaderhint defines the response header with which a node reports whether it leads most of the shards. Clients use it to
// choose the node that serves their calls without forwarding.
//
// The header names no address. A client may know a node by another address than its peers do, and must send its credentials only
// to the addresses that it was given.
package leaderhint

import "net/http"

// Header is the name of the header.
const Header = "Carillon-Leader"

// Hint says which node leads more than half of the shards. It is empty if a response does not say.
type Hint string

// The values of the header.
const (
	Self  Hint = "self"
	Other Hint = "other"
	None  Hint = "none"
)

// Read returns the hint in a response's headers.
func Read(h http.Header) Hint { return Hint(h.Get(Header)) }

// Write adds a hint to a response's headers, unless it is empty.
func Write(h http.Header, hint Hint) {
	if hint != "" {
		h.Set(Header, string(hint))
	}
}
