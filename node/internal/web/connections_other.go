//go:build !unix

package web

// MaxConnections assumes a common limit on open files, because this platform has none to query.
func MaxConnections() (int, error) { return connectionsWithin(16_384), nil }
