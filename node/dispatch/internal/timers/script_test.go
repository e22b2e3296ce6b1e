package timers

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// TestScripts runs the cases in testdata, each on a new index that mirrors a real state machine. Each line of input is one of the
// commands below. Times are in milliseconds. A job's name is its queue's letter followed by its due time, such as a10, and the jobs of
// queue u have a start deadline.
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			s := &script{t: t, rows: memRows{}, index: NewIndex(0, time.UnixMilli(0))}
			s.machine = fsm.Open(1, s.rows)
			s.index.Limits = Limits{HorizonMS: 1000, Scheduled: 100, Waiting: 100, Urgent: 100}
			d.MaybeScanArgs(t, "scheduled", &s.index.Limits.Scheduled)
			d.MaybeScanArgs(t, "waiting", &s.index.Limits.Waiting)
			d.MaybeScanArgs(t, "urgent", &s.index.Limits.Urgent)
			s.apply(&storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1}})
			s.apply(&storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: bound.MaxLevel}})
			for line := range strings.Lines(d.Input) {
				s.run(strings.Fields(line))
				s.checkMirror()
			}
			return s.out.String()
		})
	})
}

type memRows map[string][]byte

func (r memRows) Set(key, value []byte) { r[string(key)] = value }
func (r memRows) Delete(key []byte)     { delete(r, string(key)) }

func (r memRows) Get(key []byte) ([]byte, bool) {
	value, ok := r[string(key)]
	return value, ok
}

func (r memRows) DeleteRange(start, end []byte) {
	maps.DeleteFunc(r, func(key string, _ []byte) bool { return key >= string(start) && key < string(end) })
}

func (r memRows) Scan(start, end []byte, fn func(key, value []byte) bool) {
	for _, key := range slices.Sorted(maps.Keys(r)) {
		if key >= string(start) && key < string(end) && !fn([]byte(key), r[key]) {
			return
		}
	}
}

type script struct {
	t        *testing.T
	out      strings.Builder
	rows     memRows
	machine  *fsm.Machine
	entries  uint64
	nowMS    int64
	index    *Index
	snapshot Snapshot
	picked   []Ref
}

func (s *script) run(words []string) {
	if command, ok := commands[words[0]]; ok {
		command(s, words[1:])
		return
	}
	command, ok := jobCommands[words[0]]
	if !ok {
		s.t.Fatalf("unknown command %q", words[0])
	}
	for _, job := range words[1:] {
		command(s, job)
	}
}

// jobCommands take any number of jobs.
var jobCommands = map[string]func(s *script, job string){
	"create":      func(s *script, job string) { s.create(job, "") },
	"create-long": func(s *script, job string) { s.create(job, strings.Repeat("k", 128)) },
	"delete": func(s *script, job string) {
		s.apply(&storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: "t", JobId: job}})
	},
	"update": func(s *script, job string) {
		s.apply(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{
			Tenant: "t", JobId: job, Fields: []string{"payload"}, Template: &storagev1.Template{Payload: []byte("new")},
		}})
	},
	"fire": func(s *script, job string) {
		s.apply(&storagev1.Command{Advance: &storagev1.Advance{Timers: [][]byte{keys.Job("t", job)}}})
	},
	"retry": (*script).retry,
}

var commands = map[string]func(s *script, args []string){
	"read":     func(s *script, _ []string) { s.read() },
	"end-load": func(s *script, _ []string) { s.index.EndLoad() },
	"load": func(s *script, _ []string) {
		for s.index.NextLoadMS() <= s.nowMS {
			s.read()
			s.index.EndLoad()
		}
	},
	// tick TIME notices and admits the timers that are due.
	"tick": func(s *script, args []string) {
		s.nowMS = s.number(args[0])
		s.index.Notice(s.nowMS, s.now())
		s.index.Admit(math.MaxInt, func(*Flow, keys.TimerKind) bool { return false })
	},
	// pick QUEUE picks the queue's first job, and put-back returns all picks.
	"pick": func(s *script, args []string) {
		timer, _ := s.index.Pick(s.flowOf(args[0]))
		s.picked = append(s.picked, timer)
		s.printf("pick %s", s.jobOf(timer.slot))
	},
	"put-back": func(s *script, _ []string) {
		for _, timer := range s.picked {
			s.index.PutBack(timer)
		}
	},
	"expedite": func(s *script, args []string) {
		s.index.Expedite(func(f *Flow, _ keys.TimerKind) bool { return f.Queue == args[0] })
	},
	"flow": func(s *script, args []string) {
		var jobs []string
		for _, job := range slices.Concat(s.flowOf(args[0]).blocks...) {
			jobs = append(jobs, s.jobOf(job.slot))
		}
		s.printf("flow %v", jobs)
	},
	"changes": func(s *script, _ []string) {
		s.index.Changes(func(f *Flow, added int, isFirstChanged bool) {
			s.printf("%s: %+d, first changed: %t", f.Queue, added, isFirstChanged)
		})
	},
	"show":   (*script).show,
	"select": (*script).selectTimers,
	"lag": func(s *script, _ []string) {
		s.printf("behind: %t, lag %v", s.index.IsBehind(s.nowMS), s.index.Lag(s.nowMS, s.now()))
	},
	"memory": func(s *script, _ []string) {
		s.printf("%d due bytes, %d queues", s.index.due.bytes, len(s.index.due.queues))
	},
	"snapshot": func(s *script, _ []string) { s.snapshot = s.index.Snapshot() },
	// listed shows the queue and the due time of each flow in the snapshot.
	"listed": func(s *script, _ []string) {
		var found []string
		for prefix, dueMS, ok := s.snapshot.First(""); ok; prefix, dueMS, ok = s.snapshot.First(prefix + "\x00") {
			found = append(found, fmt.Sprint(prefix[1:2], dueMS))
		}
		s.printf("listed %v", found)
	},
}

func (s *script) now() time.Time                    { return time.UnixMilli(s.nowMS) }
func (s *script) printf(format string, args ...any) { fmt.Fprintf(&s.out, format+"\n", args...) }

func (s *script) number(text string) int64 {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		s.t.Fatal(err)
	}
	return n
}

func (s *script) jobOf(timer slot) string {
	t := s.index.table.at(timer)
	if t.flow == 0 {
		return "other"
	}
	return fmt.Sprint(s.index.flows.byID[t.flow].Queue, t.dueMS)
}

func (s *script) flowOf(queue string) *Flow {
	return s.index.Flow(string(keys.ReadyStreamPrefix(queue, 0, "t", "")))
}

// retry leases a due job, and fails it so that it is due again after a millisecond.
func (s *script) retry(job string) {
	claim := &storagev1.Claim{ClaimId: job, Queues: []string{job[:1]}, Picks: [][]byte{keys.Job("t", job)}}
	lease := s.apply(&storagev1.Command{Claim: claim}).Leases[0]
	s.apply(&storagev1.Command{Completions: &storagev1.Completions{Items: []*storagev1.Completion{
		{ExecutionId: keys.ExecutionID(lease), Fencing: lease.Fencing, Outcome: storagev1.Outcome_OUTCOME_FAILED},
	}}})
}

// create adds padding to the job's tenant and fairness key.
func (s *script) create(job, padding string) {
	template := &storagev1.Template{Queue: job[:1], FairnessKey: padding, Retry: &storagev1.RetryPolicy{
		MaxAttempts: 2, FirstDelayMs: 1, FactorThousandths: 1000, MaxDelayMs: 1,
	}}
	if template.Queue == "u" {
		template.StartDeadlineMs = 60_000
	}
	s.apply(&storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{{
		Tenant: "t" + padding[:len(padding)/2], JobId: job, Hash: []byte{1}, Schedule: &storagev1.Schedule{AtMs: s.number(job[1:])}, Template: template,
	}}}})
}

func (s *script) apply(c *storagev1.Command) result.Result {
	s.entries++
	results, effects := s.machine.Apply(s.rows, s.entries, &storagev1.Entry{Term: 1, StampMs: max(1, s.nowMS), Commands: []*storagev1.Command{c}})
	if r := results[0]; r.Refusal != nil || len(r.Items) > 0 && r.Items[0].Refusal != nil {
		s.t.Fatalf("%v was refused: %+v", c, r)
	}
	for i := range effects.TimerChanges {
		s.index.Apply(&effects.TimerChanges[i])
	}
	return results[0]
}

func (s *script) read() {
	if err := s.index.BeginLoad(s.nowMS).Read(s.rows, s.machine.Meta().LowWaterMs); err != nil {
		s.t.Fatal(err)
	}
}

// checkMirror checks that the index has every row below its frontier, and no timer without a row.
func (s *script) checkMirror() {
	for key := range s.rows {
		if key[0] == keys.KindTimer && key < string(s.index.frontier) && s.index.table.find([]byte(key)) == 0 {
			s.t.Fatalf("the index lacks %q", key)
		}
	}
	for _, timer := range s.index.table.all() {
		if key := s.index.table.key(timer); s.rows[string(key)] == nil {
			s.t.Fatalf("%q has no row", key)
		}
	}
}

func (s *script) show([]string) {
	stages := map[string][]string{}
	for _, timer := range s.index.table.all() {
		stage := [...]string{scheduled: "scheduled", arrived: "arrived", waiting: "waiting", urgent: "urgent"}[s.index.table.at(timer).state]
		stages[stage] = append(stages[stage], s.jobOf(timer))
	}
	for _, stage := range []string{"waiting", "urgent", "arrived", "scheduled"} {
		if jobs := stages[stage]; jobs != nil {
			fmt.Fprintf(&s.out, "%s %v, ", stage, jobs)
		}
	}
	s.printf("frontier %d", max(0, s.index.frontierMS))
}

// selectTimers takes a limit. Queue w has workers, s is saturated, and the others have no workers. The grace period is 100 ms.
func (s *script) selectTimers(args []string) {
	demands := map[string]Demand{"w": HasWorkers, "s": Saturated}
	selection := s.index.Select(s.now(), 100*time.Millisecond, int(s.number(args[0])), func(queue string) Demand { return demands[queue] })
	var jobs []string
	for _, t := range selection.Fire {
		jobs = append(jobs, s.jobOf(t.slot))
	}
	sleep := "indefinitely"
	if selection.Sleep != math.MaxInt64 {
		sleep = selection.Sleep.String()
	}
	s.printf("fire %v, postponed %v, sleep %s", jobs, selection.Postponed, sleep)
}
