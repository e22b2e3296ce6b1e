package backlog

import "testing"

func TestTrend(t *testing.T) {
	var trend Trend
	for _, step := range []struct {
		name    string
		second  int64
		late    Late
		want    int64
		isKnown bool
	}{
		{"first sample", 0, Late{Jobs: 1000}, 0, false},
		{"too soon", 1, Late{Jobs: 1100}, 0, false},
		{"growing", 5, Late{Jobs: 1500}, 100, true},
		{"old samples expire", 20, Late{Jobs: 750}, -50, true},
		{"caught up", 25, Late{}, 0, false},
		{"behind again", 30, Late{Jobs: 10}, 0, false},
		{"steady", 35, Late{Jobs: 10}, 0, true},
		{"the clock went back", 20, Late{Jobs: 10}, 0, false},
		{"still reading", 25, Late{Jobs: 500, IsPartial: true}, 0, false},
	} {
		if got, ok := trend.Observe(step.second*1000, step.late); got != step.want || ok != step.isKnown {
			t.Errorf("%s: got %d, %v; want %d, %v", step.name, got, ok, step.want, step.isKnown)
		}
	}
}
