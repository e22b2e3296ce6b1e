//go:build !cgo

package serve

// storeIsOffHeap is false because Pebble keeps its block cache and memtables on the Go heap when it is built without cgo.
const storeIsOffHeap = false
