package bench

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

// one is the n-th job created, and no other. The warm-up comes before the workload's own: 25 jobs of 500.
func one(n int) func(int) bool { return func(k int) bool { return k == n } }

func TestDueOfARightServer(t *testing.T) {
	results, err := measureFake(t, faults{}, Config{Workload: "due", N: 500, For: 500 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	r := results[0]
	if r.Nodes != 3 || r.N != 500 || r.LatenessMS == nil || r.LatenessMS.P50 > r.LatenessMS.P99 || *r.JobsPerSecond <= 0 {
		t.Errorf("%+v", r)
	}
	if *r.CreateKeysPerJob != 2 || *r.KeysPerJob != 0 || r.CommandsPerEntry != nil {
		t.Errorf("counters: %v, %v, %v", *r.CreateKeysPerJob, *r.KeysPerJob, r.CommandsPerEntry)
	}
	if r.Settings["n"] != "500" || r.Settings["for"] != "500ms" || r.Settings["target"] == "" {
		t.Errorf("settings %v", r.Settings)
	}
}

func TestDueReportsTheRecoveryFromAnOutage(t *testing.T) {
	results, err := measureFake(t, faults{}, Config{Workload: "due", N: 500, For: 5 * time.Second, Outage: 3 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	if r := results[0]; r.LatenessMS.Max < 3000 || value(r.RecoverySeconds) != 1 || r.Settings["outage"] != "3s" {
		t.Errorf("lateness %+v, recovery %v s, settings %v", r.LatenessMS, value(r.RecoverySeconds), r.Settings)
	}
	if r := results[0]; r.CatchUpStartBacklog == nil || *r.CatchUpStartBacklog < 290 || *r.CatchUpEndBacklog > 10 {
		t.Errorf("the backlog went from %s to %s, want about 300 and 0", count(r.CatchUpStartBacklog), count(r.CatchUpEndBacklog))
	}
}

func TestCatchingUpEndsAtTheRecoveryOrTheLastDueTime(t *testing.T) {
	var c catchUp
	var receipts []receipt
	for i := range 10 { // one job is received in each second, and each costs more than the last
		c.samples = append(c.samples, usage{at: time.Unix(int64(1+i), 0), serverCPU: new(time.Duration(i*i) * time.Microsecond)})
		receipts = append(receipts, receipt{latenessUS: int32(1+i) * 1e6})
	}
	for lastDue, seconds := range map[time.Duration]int{time.Minute: 8, 3 * time.Second: 3, -time.Second: 8} {
		r := Result{RecoverySeconds: new(8.0)}
		c.report(&r, receipts, lastDue)
		if *r.CatchUpServerCPUMicrosPerJob != float64(seconds) || *r.CatchUpStartBacklog != 10 || *r.CatchUpEndBacklog != 10-seconds {
			t.Errorf("last job due after %v: got %v, want a window of %d s", lastDue, r.rows(), seconds)
		}
	}
}

func TestDueIsRightWhenAnswersAreLost(t *testing.T) {
	for _, goWorker := range []bool{false, true} {
		t.Run(fmt.Sprint("Go worker ", goWorker), func(t *testing.T) {
			f := faults{loseAnswers: true, shed: func(n int) bool { return n%7 == 0 }}
			c := Config{Workload: "due", N: 500, For: 500 * time.Millisecond, GoWorker: goWorker}
			results, err := measureFake(t, f, c)
			if err != nil {
				t.Fatal(err)
			}
			if r := results[0]; (r.Variant == "Go worker") != goWorker || (r.Settings["go-worker"] == "true") != goWorker || r.LatenessMS == nil {
				t.Errorf("%+v", r)
			}
		})
	}
}

func TestDueCatchesAWrongServer(t *testing.T) {
	for _, tc := range []struct {
		name   string
		faults faults
		want   Result
		says   string
	}{
		{"loses a job", faults{forget: one(100)}, Result{Lost: 1}, "not completed"},
		{"delivers a job twice", faults{repeat: one(100)}, Result{Duplicates: 2}, "delivered twice"},
		{"runs a completed job again", faults{rewake: one(100)}, Result{Duplicates: 2}, "delivered again after"},
		{"delivers a job early", faults{early: one(100)}, Result{Early: 1}, "before its time"},
		{"changes a payload", faults{corrupt: one(100)}, Result{Corrupt: 1, Lost: 1}, "belongs to no job"},
	} {
		t.Run("Go worker: "+tc.name, func(t *testing.T) {
			results, err := measureFake(t, tc.faults, Config{Workload: "due", N: 500,
				For: 300 * time.Millisecond, GoWorker: true})
			if !errors.Is(err, ErrViolated) || !strings.Contains(err.Error(), tc.says) || results[0].Lost != tc.want.Lost {
				t.Errorf("%+v, %v", results, err)
			}
		})
		t.Run(tc.name, func(t *testing.T) {
			results, err := measureFake(t, tc.faults, Config{Workload: "due", N: 500,
				For: 300 * time.Millisecond})
			if !errors.Is(err, ErrViolated) || !strings.Contains(err.Error(), tc.says) {
				t.Errorf("error: %v", err)
			}
			if len(results) != 1 {
				t.Fatalf("%d results", len(results))
			}
			r := results[0]
			if r.Duplicates != tc.want.Duplicates || r.Lost != tc.want.Lost || r.Early != tc.want.Early || r.Corrupt != tc.want.Corrupt {
				t.Errorf("duplicates %d, lost %d, early %d, corrupt %d, want %+v", r.Duplicates, r.Lost, r.Early, r.Corrupt, tc.want)
			}
		})
	}
}

func TestAcceptCatchesAMissingJob(t *testing.T) {
	results, err := measureFake(t, faults{unlisted: one(1500)}, Config{Workload: "accept", N: 3000})
	if !errors.Is(err, ErrViolated) || results[0].Lost != 1 {
		t.Errorf("%+v, %v", results, err)
	}
}

func TestAcceptOneHasTwoLines(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	results, err := measure(t, Config{Workload: "accept-one", Target: serveFake(t, newFake(faults{})), N: 200})
	if err != nil || len(results) != 2 || results[0].Variant != "raw" || results[1].Variant != "merged" {
		t.Errorf("%+v, %v", results, err)
	}
}

func TestBurstProbesOtherCalls(t *testing.T) {
	results, err := measureFake(t, faults{}, Config{Workload: "burst", N: 2000, Repeat: 2})
	if err != nil {
		t.Fatal(err)
	}
	if r := results[0]; r.OtherCallsMS == nil || *r.OtherCallsFailed != 0 || r.OvertakenMS == nil || r.OvertakenMS.P50 > 500 {
		t.Errorf("%+v", r)
	}
}

func TestPeakCountsWhatIsShed(t *testing.T) {
	f := faults{shed: func(n int) bool { return n%10 == 0 }, forget: func(n int) bool { return n%10 == 0 }}
	results, err := measureFake(t, f, Config{Workload: "peak", Rate: 1000})
	if err != nil {
		t.Fatal(err)
	}
	if r := results[0]; *r.Shed < r.N/20 || *r.ShedWithoutHint != 0 || *r.RecoverySeconds != 0 {
		t.Errorf("shed %d of %d, without a hint %d, recovery %v s", *r.Shed, r.N, *r.ShedWithoutHint, *r.RecoverySeconds)
	}
}

func TestStoreKillsAndRestarts(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	results, err := measure(t, Config{Workload: "store", Binary: os.Args[0], N: 2000})
	if err != nil {
		t.Fatal(err)
	}
	if r := results[0]; r.RestartSeconds == nil || r.DiskBytesPerJob == nil || *r.DiskBytesPerJob < 100 {
		t.Errorf("%+v", r)
	}
	if r := results[0]; r.FirstTenthJobsPerSecond == nil || r.LastTenthJobsPerSecond == nil {
		t.Errorf("no intake rates of the first and last tenth: %+v", r)
	}
}

func TestStoreCreatesEveryJobOnceAndTimesTheFirstAndLastTenth(t *testing.T) {
	for _, n := range []int{1, 9, 10, 2005} {
		s := newSession(Config{N: n}, findWorkload("store"))
		target, err := targetEndpoint(&Config{Target: serveFake(t, newFake(faults{}))})
		if err != nil {
			t.Fatal(err)
		}
		s.endpoints = sameForAll(target)
		s.connect()
		t.Cleanup(s.disconnect)
		var r Result
		if err := s.createTimingTenths(t.Context(), &r, s.plan(n, at(time.Now().Add(farAhead)))); err != nil {
			t.Fatal(err)
		}
		if created, _ := s.print.read(); created != n {
			t.Errorf("%d of %d jobs were created", created, n)
		}
		var out strings.Builder
		for _, asJSON := range []bool{true, false} {
			if err := printResults(&out, asJSON, []Result{r}); err != nil {
				t.Fatal(err)
			}
		}
		for _, name := range []string{`"first_tenth_jobs_per_s":`, `"last_tenth_jobs_per_s":`, "jobs/s, first tenth", "jobs/s, last tenth"} {
			if got, want := strings.Contains(out.String(), name), n >= 10; got != want {
				t.Errorf("%d jobs: output contains %s: %v, want %v:\n%s", n, name, got, want, &out)
			}
		}
	}
}

func TestStoreCatchesAServerThatForgets(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	binary := filepath.Join(t.TempDir(), forgetfulName)
	self, err := os.Executable()
	if err := errors.Join(err, os.Symlink(self, binary)); err != nil {
		t.Fatal(err)
	}
	waits := realWaits
	waits.stall = time.Second // the stall is expected
	results, err := measure(t, Config{Workload: "store", Binary: binary, N: 2000, waits: &waits})
	if !errors.Is(err, ErrViolated) || results[0].Lost < 2000 {
		t.Errorf("%+v, %v", results, err)
	}
}

func TestIdleStartsAndStopsItsServer(t *testing.T) {
	t.Parallel()
	results, err := measure(t, Config{Workload: "idle", Binary: os.Args[0], For: time.Second})
	if err != nil || results[0].CPUPercent == nil || results[0].ServerRSSMB == nil {
		t.Errorf("%+v, %v", results, err)
	}
}

func TestServerThatDoesNotStartIsReportedWithItsOutput(t *testing.T) {
	_, err := measure(t, Config{Workload: "idle", Binary: "/bin/ls"})
	if err == nil || !strings.Contains(err.Error(), "start server: the process exited") {
		t.Errorf("error: %v", err)
	}
}

func TestConfigNamesTheWrongField(t *testing.T) {
	for _, tc := range []struct {
		c    Config
		says string
	}{
		{Config{Workload: "none"}, "workload: "},
		{Config{Workload: "due", N: -1}, "n: -1"},
		{Config{Workload: "due", For: 2 * time.Hour}, "for: "},
		{Config{Workload: "due", Nodes: 2}, "nodes: "},
		{Config{Workload: "due", Shards: 1025}, "shards: 1025"},
		{Config{Workload: "due", Shards: 4, Target: "http://x"}, "shards: "},
		{Config{Workload: "store", Target: "http://x"}, "target: "},
		{Config{Workload: "scale", Target: "http://x"}, "target: "},
		{Config{Workload: "store", Dir: "d"}, "dir: applies only"},
		{Config{Workload: "store", HashedIDs: true}, "hashed-ids: applies only"},
		{Config{Workload: "scale", Dir: "d", Repeat: 2}, "dir: cannot be combined"},
		{Config{Workload: "scale", Dir: "d", Encrypt: true}, "dir: cannot be combined"},
		{Config{Workload: "scale", Nodes: 3}, "workload: scale measures one node"},
		{Config{Workload: "soak", Rate: 5}, "rate: cannot be set for soak"},
		{Config{Workload: "fair", Keys: -1}, "keys: -1"},
		{Config{Workload: "peak", Outage: time.Second}, "outage: applies only to due"},
		{Config{Workload: "peak", QueueConcurrency: 1}, "queue-concurrency: applies only to due"},
		{Config{Workload: "peak", Skew: true}, "skew: applies only to due"},
		{Config{Workload: "due", Outage: maxOutage + 1}, "outage: "},
		{Config{Workload: "peak", GoWorker: true}, "go-worker: applies only to due"},
	} {
		if err := tc.c.Validate(); err == nil || !strings.HasPrefix(err.Error(), tc.says) {
			t.Errorf("%+v: %v", tc.c, err)
		}
	}
}

func TestReadsAreCountedAndChecked(t *testing.T) {
	results, err := measureFake(t, faults{}, Config{Workload: "read", N: 50, For: 5 * time.Millisecond})
	if err != nil || len(results) != 6 {
		t.Fatalf("%d results, %v", len(results), err)
	}
	for _, r := range results {
		if *r.Reads < 1 || *r.ReadsPerSecond <= 0 || r.ReadMS == nil || r.Variant == "" {
			t.Errorf("%+v", r)
		}
	}
	_, err = measureFake(t, faults{mixUp: true}, Config{Workload: "read", N: 50, For: 5 * time.Millisecond})
	if err == nil || !strings.Contains(err.Error(), "the server returned job another") {
		t.Errorf("a server that mixes jobs up: %v", err)
	}
}
