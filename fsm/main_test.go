package fsm

import (
	"flag"
	"runtime/debug"
	"testing"
)

// TestMain makes garbage collection less frequent. The tests decode every row after every entry while their live heap is a few
// megabytes, so the default spends a quarter of their time collecting. Benchmarks keep the default.
func TestMain(m *testing.M) {
	if flag.Parse(); flag.Lookup("test.bench").Value.String() == "" {
		debug.SetGCPercent(800)
	}
	m.Run()
}
