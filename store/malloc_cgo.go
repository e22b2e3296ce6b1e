//go:build cgo

package store

/*
#include <stdlib.h>
#ifdef __GLIBC__
#include <malloc.h>

// Pebble's block cache has its blocks of C's allocator. glibc gives each thread an arena, and what is freed in one serves no other: together
// they come to hold twice what the cache may. So all threads share one, unless MALLOC_ARENA_MAX is set. A thread keeps the arena
// that it took when it started, and Go starts threads before any init function: only a constructor is early enough.
__attribute__((constructor)) static void shareArena(void) {
	if (getenv("MALLOC_ARENA_MAX") == NULL) mallopt(M_ARENA_MAX, 1);
}

static void trim(void) { malloc_trim(0); }
#else
static void trim(void) {}
#endif
*/
import "C"

// ReleaseMemory returns free memory in the C heap to the operating system. It may
// block reads of all engines for some milliseconds.
func ReleaseMemory() { C.trim() }
