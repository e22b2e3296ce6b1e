package node

import "testing"

func TestOnlyASmallBusyHeapGrowsMoreThanUsual(t *testing.T) {
	const mb = 1 << 20
	for _, test := range []struct {
		name            string
		live, allocated uint64
		want            int
	}{
		{"idle", 16 * mb, mb, 100},
		{"a second's garbage", 16 * mb, 40 * mb, 250},
		{"no more than the bound", 48 * mb, 500 * mb, 200},
		{"large", 300 * mb, 500 * mb, 100},
		{"before the first collection", 0, 500 * mb, 400},
	} {
		if got := gcPercent(test.live, test.allocated); got != test.want {
			t.Errorf("%s: %d %%, want %d", test.name, got, test.want)
		}
	}
}

func TestMemoryIsReleasedOnceAfterABusyPeriod(t *testing.T) {
	var detector idleDetector
	for i, sample := range []struct {
		megabytes uint64
		want      bool
	}{{100, false}, {0, false}, {0, false}, {200, false}, {3, false}, {4, false}, {3, false}, {0, true}, {0, false}} {
		if got := detector.shouldRelease(sample.megabytes << 20); got != sample.want {
			t.Errorf("sample %d, after %d MiB: %t", i, sample.megabytes, got)
		}
	}
}
