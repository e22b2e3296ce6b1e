package client

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

type mergeItem struct{}

func (mergeItem) Bytes() int { return 1 }

func TestExpectedItemsAreSentTogether(t *testing.T) {
	const gap, linger = time.Millisecond, 9800 * time.Microsecond // no item is added at the instant when it ends
	for name, test := range map[string]struct {
		expect, add int
		want        []int
		firstAfter  time.Duration
	}{
		"nothing is expected":  {0, 2, []int{1, 1}, 0},
		"all arrive":           {5, 5, []int{5}, 4 * gap / 2},
		"some do not arrive":   {5, 2, []int{2}, gap/2 + gap},
		"the linger time ends": {99, 22, []int{20, 1, 1}, linger},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var mu sync.Mutex
				var sizes []int
				var firstAfter time.Duration
				began := time.Now()
				m := newMerger(func(batch []mergeItem) {
					mu.Lock()
					defer mu.Unlock()
					if sizes = append(sizes, len(batch)); len(sizes) == 1 {
						firstAfter = time.Since(began)
					}
				}, mergeLimits{Items: 100, Bytes: 100, Linger: linger, Gap: gap, InFlight: 2})
				m.Expect(test.expect)
				for range test.add {
					if err := m.Add(mergeItem{}); err != nil {
						t.Fatal(err)
					}
					time.Sleep(gap / 2)
					synctest.Wait()
				}
				time.Sleep(linger)
				m.Close()
				if !slices.Equal(sizes, test.want) || firstAfter != test.firstAfter {
					t.Errorf("batches of %v, the first after %v; want %v after %v", sizes, firstAfter, test.want, test.firstAfter)
				}
			})
		})
	}
}
