package main

import (
	"errors"
	"testing"
	"time"
)

func TestTableComparesEachPeerWithThePrecedingCarillon(t *testing.T) {
	systems := []system{{name: "carillon"}, {name: "river", isPeer: true}, {name: "carillon:3"}, {name: "nats", isPeer: true}}
	w := workload{name: "w", metrics: []metric{throughput, p99Lateness}}
	results := table{}
	for i, rates := range [][]float64{{9e6, 1_234_567, 1}, {1000, 3000}, {999.9}, {3000}} {
		for _, rate := range rates {
			results.add(systems[i], w, result{rate: rate, p99: time.Duration(i+1) * 1500 * time.Microsecond}, nil)
		}
	}
	want := "| workload | carillon | river | ratio | carillon:3 | nats | ratio |\n" +
		"| --- | --- | --- | --- | --- | --- | --- |\n" +
		"| `w`: jobs/s | 1,230,000 | 2,000 | 620 | 1,000 | 3,000 | 0.33 |\n" +
		"| `w`: p99 lateness, ms | 1.5 | 3 | 2 | 4.5 | 6 | 1.3 |\n"
	if got := results.markdown(systems, []workload{w}); got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
}

func TestFailedAndMissingRunsHaveNoFigure(t *testing.T) {
	systems := []system{{name: "nats", isPeer: true}, {name: "carillon"}, {name: "river", isPeer: true}}
	w := workload{name: "w", metrics: []metric{throughput}}
	results := table{}
	for _, failure := range []error{nil, errors.New("lost"), nil} {
		results.add(systems[1], w, result{rate: 5}, failure)
		results.add(systems[2], w, result{rate: 7}, nil)
	}
	if got, want := markdownRow(results.row(systems, w, throughput)), "| `w`: jobs/s | n/a | n/a | 7 | n/a |\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
