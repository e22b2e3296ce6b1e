package ready

import (
	"fmt"
	"testing"
)

// BenchmarkTally is what counting one execution costs, among so many fairness keys.
func BenchmarkTally(b *testing.B) {
	for _, n := range []int{1, 100, 1_000_000} {
		b.Run(fmt.Sprint(n, " keys"), func(b *testing.B) {
			keys := make([]string, n)
			for i := range keys {
				keys[i] = fmt.Sprint("customer-", i)
			}
			var t Tally
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				t.Add("queue", "tenant", keys[i%n], 1)
			}
		})
	}
}
