//go:build linux && cgo && !race

package store

import (
	"os"
	"regexp"
	"strconv"
	"testing"
)

// A thread takes its arena when it starts, and Go starts threads before any Go code runs. An arena beside the first begins at a multiple of
// 64 MiB and is mapped without a reserve ("nr"), as nothing else is unless the race detector runs.
func TestThreadsShareOneArena(t *testing.T) {
	maps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		t.Fatal(err)
	}
	arena := regexp.MustCompile(`(?m)^[0-9a-f]+[048c]000000-[0-9a-f]+ rw-p .*\n(?:[A-Z]\w+: +\d.*\n)+VmFlags:.* nr `)
	want := 1
	if asked, err := strconv.Atoi(os.Getenv("MALLOC_ARENA_MAX")); err == nil {
		want = asked
	}
	if n := 1 + len(arena.FindAll(maps, -1)); n > want {
		t.Errorf("C's allocator has %d arenas, want at most %d", n, want)
	}
}
