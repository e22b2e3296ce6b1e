package bench

import (
	"errors"
	"strings"
	"testing"
)

func TestRoundTripMeasuresFromTheCreateToTheResult(t *testing.T) {
	results, err := measureFake(t, faults{}, Config{Workload: "round-trip", N: 20})
	if err != nil {
		t.Fatal(err)
	}
	r := results[0]
	if r.N != 20 || r.RoundTripMS.P50 <= r.LatenessMS.P50 || *r.JobsPerSecond < 1000/r.RoundTripMS.Max/2 {
		t.Errorf("%v", r.rows())
	}
}

func TestRoundTripCatchesAWrongServer(t *testing.T) {
	for _, tc := range []struct {
		name     string
		faults   faults
		violated bool
		says     string
	}{
		{"loses a job", faults{forget: one(15)}, true, "1 lost"},
		{"loses a job of the warm-up", faults{forget: one(1)}, true, "1 lost"},
		{"runs a completed job again", faults{rewake: one(15)}, true, "delivered again after"},
		{"reports the wrong outcome", faults{cancelled: one(15)}, false, "job 15: wait for the result: the job ended as"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			_, err := measureFake(t, tc.faults, Config{Workload: "round-trip", N: 20})
			if err == nil || errors.Is(err, ErrViolated) != tc.violated || !strings.Contains(err.Error(), tc.says) {
				t.Errorf("error: %v", err)
			}
		})
	}
}
