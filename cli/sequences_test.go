package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// countdown returns n jobs of a sequence as JSON lines. Their ids descend, so sorting by id reverses them.
func countdown(n int, key string) string {
	var file strings.Builder
	for i := range n {
		fmt.Fprintf(&file, `{"id":"n%04d","sequenceKey":%q,"priority":%d,"labels":{"a":"b"},"schedule":{"at":"2035-01-01T00:00:00Z"}}`+"\n", n-i, key, i%10)
	}
	return file.String()
}

// expectCountdown checks that there are n jobs, and that they were created in the order of countdown.
func (s realServer) expectCountdown(n int) {
	s.t.Helper()
	var jobs []*carillonv1.Job
	for job, err := range s.Client().ListJobs(s.t.Context(), &carillonv1.ListJobsRequest{PageSize: 1000}) {
		if err != nil {
			s.t.Fatal(err)
		}
		jobs = append(jobs, job)
	}
	slices.SortFunc(jobs, func(a, b *carillonv1.Job) int { return cmp.Compare(a.Incarnation, b.Incarnation) })
	if inOrder := slices.IsSortedFunc(jobs, func(a, b *carillonv1.Job) int { return cmp.Compare(b.Id, a.Id) }); !inOrder || len(jobs) != n {
		s.t.Errorf("there are %d jobs, want %d; in order: %t", len(jobs), n, inOrder)
	}
}

func TestAJobInASequenceNamesWhatBlocksIt(t *testing.T) {
	s := startReal(t)
	s.prints("", "jobs create --id first --sequence-key a --sequence-on-failure continue", exit.OK, `\{a\}first`)
	s.prints("id: second\nsequenceKey: a", "jobs import -", exit.OK, `created +1`)
	s.Advance(time.Second)
	s.prints("id: second\nsequenceKey: a", "jobs import -", exit.OK, `existing +1`)
	s.prints("", "jobs get {a}first", exit.OK, `sequence key +a\nsequence on failure +continue\n`)
	s.prints("", "executions list --state blocked", exit.OK, `second.* blocked by \{a\}first`)
	s.prints("", "jobs wait {a}second --wait-timeout 0s", exit.NotFinished, `it is blocked by \{a\}first`)
	s.prints("", "jobs create --sequence-key a --every 1h", exit.Usage, "--sequence-key is for one-shot")
	s.prints("{id: third, sequenceKey: a, schedule: {every: 1h}}", "apply -f - --dry-run", exit.Usage, "sequenceKey is for one-shot")
}

func TestApplyCreatesASequenceOnceAndInFileOrder(t *testing.T) {
	for _, key := range []string{strings.Repeat("k", 32), "needs a hashed tag"} {
		s, file := startReal(t), countdown(40, key)
		s.prints(file, "apply -f - --dry-run", exit.OK, "40 to create")
		s.expectCountdown(0)
		s.prints(file, "apply -f -", exit.OK, "40 created")
		s.prints(file, "apply -f - --prune -l a=b", exit.OK, "40 unchanged, 0 deleted")
		s.prints(strings.Replace(file, `"priority":0`, `"priority":1`, 1), "apply -f -", exit.Conflict, "differs in priority;")
		s.expectCountdown(40)

		export := s.must("jobs", "export")
		s.prints(export, "apply -f -", exit.OK, "40 unchanged")
		s.prints(export, "jobs import -", exit.OK, "existing +40")
		other := startReal(t)
		other.prints(export, "apply -f -", exit.OK, "40 created")
		other.expectCountdown(40)
	}
}

func TestImportStopsASequenceAtItsFirstBadLine(t *testing.T) {
	s, file := startReal(t), countdown(2010, "account")
	for _, mistake := range []string{`"lease":"1ms",`, `"unknown":1,`, `,`} { // the server finds the first, and the command the others
		bad := strings.Replace(file, `"n0013",`, `"n0013",`+mistake, 1)
		s.prints(bad, "jobs import - --timeout 1m", exit.Failed, `bad +13\n`, "line 2010: skipped, because it follows the bad line 1998")
		s.expectCountdown(1997)
	}
	s.prints(file, "jobs import - --timeout 1m", exit.OK, `created +13\n`)
	s.expectCountdown(2010)
}

func TestApplyTellsSequencesApartAndNoticesAnUpdate(t *testing.T) {
	s, file := startReal(t), countdown(1, "a")+countdown(1, "b")
	s.prints(file, "apply -f -", exit.OK, "2 created")
	s.must("jobs", "update", "{a}n0001", "--priority", "7")
	s.prints(file, "apply -f -", exit.Conflict, "differs in priority;")
}
