//go:build !cgo

package store

// ReleaseMemory does nothing without C's allocator.
func ReleaseMemory() {}
