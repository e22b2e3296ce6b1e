// Package backend declares what a node provides to the API, apart from access to shards, which package shard declares. The
// packages under node implement these interfaces and the services under rpc call them, so neither has to import the other.
//
// Implementations are safe for concurrent use. Their methods return *shard.Unavailable, *shard.Overloaded, *shard.Refused or the
// context's error. The API logs any other error and reports it as internal.
//
// The package is not stable: any release may change it.
package backend
