package jobfiles

import (
	"fmt"
	"os"
	"slices"
	"testing"
)

func TestSorterHoldsOneRunAndLeavesNoFile(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	for _, n := range []int{0, 9, 10, 11, 30, 257} {
		s := &idSorter{runSize: 10}
		var want, got []string
		for i := range n {
			want = append(want, fmt.Sprint(i*7919%263))
			if err := s.add(want[i]); err != nil || len(s.ids) >= s.runSize {
				t.Fatalf("it holds %d ids, %v", len(s.ids), err)
			}
		}
		slices.Sort(want)
		if err := s.each(func(id string) error { got = append(got, id); return nil }); err != nil || !slices.Equal(got, want) {
			t.Errorf("%d ids: %q, %v", n, got, err)
		}
		if err := s.close(); err != nil {
			t.Error(err)
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}
