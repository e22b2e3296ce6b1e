//go:build !cgo

package store

// shareArena is for C's allocator, which is not there.
func shareArena() {}

// ReleaseMemory does nothing without C's allocator.
func ReleaseMemory() {}
