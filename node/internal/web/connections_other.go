//go:build !unix

package web

// MaxConnections is what a common limit of open files allows: there is none to ask for here.
func MaxConnections() (int, error) { return connectionsWithin(16_384), nil }
