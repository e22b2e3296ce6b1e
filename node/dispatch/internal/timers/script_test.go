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
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// TestScripts runs the cases in testdata, each on a new index that mirrors a real state machine. Each line of input is one of the
// commands below. Times are in milliseconds. A job's name is its queue's letter followed by its due time, such as a10, and the jobs of
// queue u have a start deadline.
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			s := &script{t: t, rows: memRows{}, index: NewIndex(0, time.UnixMilli(0)), admitted: map[string]*Timer{}}
			s.machine = fsm.Open(1, s.rows)
			s.index.Limits = Limits{HorizonMS: 1000, Scheduled: 100, Waiting: 100, Urgent: 100}
			d.MaybeScanArgs(t, "scheduled", &s.index.Limits.Scheduled)
			d.MaybeScanArgs(t, "waiting", &s.index.Limits.Waiting)
			d.MaybeScanArgs(t, "urgent", &s.index.Limits.Urgent)
			s.apply(&storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1}})
			s.apply(&storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: fsm.MaxLevel}})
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
	// admitted holds the first timer of each job that became due.
	admitted map[string]*Timer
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
		s.apply(&storagev1.Command{Advance: &storagev1.Advance{Timers: [][]byte{fsm.JobKey("t", job)}}})
	},
	"pick": func(s *script, job string) {
		s.printf("pick %s: %t", job, s.index.Pick(s.admitted[job]) != nil)
	},
	"expedite": func(s *script, job string) { s.index.Expedite(func(t *Timer) bool { return jobOf(t.ReadyKey) == job }) },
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
		for t := s.index.Arrived(); t != nil; t = s.index.Arrived() {
			if s.index.Admit(t, true); s.admitted[jobOf(t.ReadyKey)] == nil {
				s.admitted[jobOf(t.ReadyKey)] = t
			}
		}
	},
	"show":   (*script).show,
	"select": (*script).selectTimers,
	"lag": func(s *script, _ []string) {
		s.printf("behind: %t, lag %v", s.index.IsBehind(s.nowMS), s.index.Lag(s.nowMS, s.now()))
	},
	"memory": func(s *script, _ []string) {
		s.printf("map sized for %d, due weight %d, %d queues", s.index.peak, s.index.due.weight, len(s.index.due.byQueue))
	},
	"snapshot": func(s *script, _ []string) { s.snapshot = s.index.Snapshot() },
	// scan QUEUE LIMIT shows ready rows in parentheses.
	"scan": func(s *script, args []string) {
		var found []string
		prefix := fsm.ReadyQueuePrefix(args[0])
		s.snapshot.Scan(s.rows, prefix, fsm.PrefixEnd(prefix), func(key, _ []byte, t *Timer) bool {
			name := jobOf(key)
			if t == nil {
				name = "(" + name + ")"
			}
			found = append(found, name)
			return int64(len(found)) < s.number(args[1])
		})
		s.printf("scan %v", found)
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

func jobOf(readyKey []byte) string {
	ref, err := fsm.DecodeReady(readyKey)
	if err != nil {
		return "other"
	}
	return fmt.Sprint(ref.Queue, ref.NominalMS)
}

// create adds padding to the job's tenant and fairness key.
func (s *script) create(job, padding string) {
	template := &storagev1.Template{Queue: job[:1], FairnessKey: padding}
	if template.Queue == "u" {
		template.StartDeadlineMs = 60_000
	}
	s.apply(&storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{{
		Tenant: "t" + padding[:len(padding)/2], JobId: job, Hash: []byte{1}, Schedule: &storagev1.Schedule{AtMs: s.number(job[1:])}, Template: template,
	}}}})
}

func (s *script) apply(c *storagev1.Command) {
	s.entries++
	results, effects := s.machine.Apply(s.rows, s.entries, &storagev1.Entry{Term: 1, StampMs: max(1, s.nowMS), Commands: []*storagev1.Command{c}})
	if r := results[0]; r.Refusal != nil || len(r.Items) > 0 && r.Items[0].Refusal != nil {
		s.t.Fatalf("%v was refused: %+v", c, r)
	}
	for _, ref := range effects.Ready {
		s.index.Spilled(ref.Key)
	}
	for i := range effects.TimerChanges {
		s.index.Apply(&effects.TimerChanges[i])
	}
}

func (s *script) read() {
	if err := s.index.BeginLoad(s.nowMS).Read(s.rows, s.machine.Meta().LowWaterMs); err != nil {
		s.t.Fatal(err)
	}
}

// checkMirror checks that the index has every row below its frontier, and no timer without a row.
func (s *script) checkMirror() {
	for key := range s.rows {
		if key[0] == fsm.KindTimer && key < s.index.frontier && s.index.byKey[key] == nil {
			s.t.Fatalf("the index lacks %q", key)
		}
	}
	for key := range s.index.byKey {
		if s.rows[key] == nil {
			s.t.Fatalf("%q has no row", key)
		}
	}
}

func (s *script) show([]string) {
	stages := map[string][]string{}
	for _, t := range slices.SortedFunc(maps.Values(s.index.byKey), compareKeys) {
		stage := [...]string{scheduled: "scheduled", arrived: "arrived", due: "waiting"}[t.state]
		if t.list == &s.index.due.urgent {
			stage = "urgent"
		}
		stages[stage] = append(stages[stage], jobOf(t.ReadyKey))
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
		jobs = append(jobs, jobOf(t.ReadyKey))
	}
	sleep := "indefinitely"
	if selection.Sleep != math.MaxInt64 {
		sleep = selection.Sleep.String()
	}
	s.printf("fire %v, postponed %v, sleep %s", jobs, selection.Postponed, sleep)
}
