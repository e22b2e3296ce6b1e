package sqljobs

import (
	"errors"
	"runtime"
	"strings"
	"testing"
)

func repeated(item string, n int) string { return item + strings.Repeat(","+item, n-1) }

func TestJobsAreDecodedOrRefusedInBoundedMemory(t *testing.T) {
	for job, want := range map[string]error{
		`{"steps":[` + repeated(`{}`, 100) + `]}`:                        nil,
		`{"steps":[` + repeated(`{}`, 101) + `]}`:                        errTooManySteps,
		`{"st\u0065ps":[` + repeated(`{}`, 1_300_000) + `]}`:             errTooManySteps,
		`{"steps":[{"after":[` + repeated(`""`, maxJobValues-4) + `]}]}`: nil,
		`{"steps":[{"after":[` + repeated(`""`, maxJobValues-3) + `]}]}`: errTooManyValues,
		`{"schedule":{"cron":[` + repeated(`""`, 1_300_000) + `]}}`:      errTooManyValues,
		`{"labels":{` + repeated(`"k":""`, 500_000) + `}}`:               errTooManyValues,
		`{"payloadJson":{"steps":[` + repeated(`{}`, 300_000) + `]}}`:    nil,
		`{"steps":[{"payload_json":[` + repeated(`1`, 100_000) + `]}]}`:  nil,
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := decodeJob([]byte(job))
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, want) || allocated > 48<<20 {
			t.Errorf("%.40s: got %v after allocating %d MiB, want %v", job, err, allocated>>20, want)
		}
	}
}
