// Package rpc serves Carillon's public API over Connect, gRPC, gRPC-Web and REST, all from one http.Handler. A node calls
// [NewHandler] with its [Backend] and mounts the result on its API port.
//
// A request passes through four layers:
//
//   - The transport (server.go, rest.go, codec.go, intake.go) finds the method, limits the size of the body, charges it to the
//     node's memory budget and decodes it. REST routes come from the google.api.http options in the proto files.
//   - The guard (guard*.go) authenticates the caller before the body is read. It then checks the call's rule against the caller's
//     grants, applies rate limits, records privileged calls in the audit log, and redacts the response.
//   - A service (services.go) validates the request, fills in defaults, and translates it into commands for the state machine or
//     into reads of a shard. It also derives the ids and request hashes that make retries idempotent, evaluates cron schedules
//     for the commands that need their next times, and splits batches by shard. The state machine in package fsm then decides
//     whether a command is accepted.
//   - callError (errors.go) maps whatever went wrong to an API error code with details.
//
// Handlers run concurrently on the HTTP server's goroutines, so a Backend must be safe for concurrent use. The only mutable
// state that requests share is the memory budget, the count of waiting claims and the semaphore for schedule evaluation, and
// each of these synchronizes itself.
package rpc
