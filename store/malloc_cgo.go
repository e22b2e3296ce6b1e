//go:build cgo

package store

/*
#include <stdlib.h>
#ifdef __GLIBC__
#include <malloc.h>
static void shareArena(void) { mallopt(M_ARENA_MAX, 1); }
static void trim(void) { malloc_trim(0); }
#else
static void shareArena(void) {}
static void trim(void) {}
#endif
*/
import "C"

// shareArena has C's allocator, of which Pebble's block cache has its blocks, use one arena for all threads. glibc's default is
// eight for each processor, and blocks that come from one thread and go from another leave holes in all of them: half as much
// again as the cache may hold.
func shareArena() { C.shareArena() }

// ReleaseMemory gives the holes that blocks have left in C's heap back to the system. Reads of all engines may wait for it for some milliseconds.
func ReleaseMemory() { C.trim() }
