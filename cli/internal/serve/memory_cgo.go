//go:build cgo

package serve

// storeIsOffHeap is true because Pebble allocates its block cache and memtables with malloc when it is built with cgo.
const storeIsOffHeap = true
