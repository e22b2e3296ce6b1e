// Package rpc serves Carillon's public API over Connect, gRPC, gRPC-Web and REST, all from one http.Handler. A node calls
// [NewHandler] with its parts and mounts the result on its API port.
//
// This package connects the parts, which are under rpc/internal. A request passes through them in this order:
//
//   - transport finds the method, limits the size of the body, charges it to the node's memory budget and decodes it.
//   - guard authenticates the caller before the body is read. It then checks the call's facts against the caller's grants,
//     applies rate limits, records privileged calls in the audit log, and redacts the response.
//   - A package under service validates the request and translates it into commands for the state machine, which decides whether
//     they are accepted, or into a query of the shards. These packages do not import each other.
//   - The quotaGate refuses commands that the call has not declared, or that would exceed a quota.
//   - apierror maps whatever went wrong to an API error code with details.
//
// Handlers run concurrently on the HTTP server's goroutines, so the node's parts must be safe for concurrent use, as the services are.
// A handler is documented by its call in the proto files.
//
// The package is not stable: any release may change it.
package rpc
