package jobfiles

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// SpecIn goes by numbers: each field of JobSpec is one of Job.
func TestJobHasTheFieldsOfItsSpec(t *testing.T) {
	spec, job := (&carillonv1.JobSpec{}).ProtoReflect().Descriptor().Fields(), (&carillonv1.Job{}).ProtoReflect().Descriptor().Fields()
	for i := range spec.Len() {
		field := spec.Get(i)
		if name := field.Name(); name == "tag_id" || name == "debounce_max_wait" || name == "supersede_retries" ||
			name == "start_paused" { // options of a create
			continue
		}
		same := job.ByNumber(field.Number())
		if same == nil || same.Name() != field.Name() || same.Kind() != field.Kind() || same.Cardinality() != field.Cardinality() {
			t.Errorf("%s is %v in a job", field.Name(), same)
		}
	}
	if SpecIn(nil) == nil || !proto.Equal(SpecIn(nil), &carillonv1.JobSpec{}) {
		t.Error("no job has a spec")
	}
}

func TestCompareFires(t *testing.T) {
	list := func(all bool, hours ...int) fires {
		f := fires{all: all}
		for _, h := range hours {
			f.times = append(f.times, fire{Time: time.Unix(0, 0).Add(time.Duration(h) * time.Hour), Local: strconv.Itoa(h)})
		}
		return f
	}
	many := make([]int, 25)
	for i := range many {
		many[i] = i + 1
	}
	for _, c := range []struct {
		name          string
		before, after fires
		want          string
	}{
		{"created", list(true), list(false, 1, 2), "+1 +2"},
		{"deleted", list(false, 1, 2), list(true), "-1 -2 or more"},
		{"the same", list(false, 1, 2, 3), list(false, 1, 2), " 1  2"},
		{"moved", list(false, 1, 3, 5), list(false, 2, 3, 4), "-1 +2  3 +4"},
		{"old ones after the last new one are not known to be gone", list(false, 5, 6), list(false, 1, 2), "+1 +2"},
		{"unless the new ones end", list(true, 1, 5, 6), list(true, 1), " 1 -5 -6"},
		{"nothing left", list(true, 1), list(true), "-1"},
		{"many gone", list(false, append(many, 40)...), list(false, 30), "-1 -2 -3 -4 -5 -6 -7 -8 -9 -10 +30 15 more"},
		{"more gone than known", list(false, many...), list(false, 30), "-1 -2 -3 -4 -5 -6 -7 -8 -9 -10 +30 15 more or more"},
	} {
		got := ""
		change := compareFires(c.before, c.after)
		for _, f := range change.fires {
			got += " " + marks[f.Change] + f.Local
		}
		if change.more > 0 {
			got += fmt.Sprintf(" %d more", change.more)
		}
		if change.atLeast {
			got += " or more"
		}
		if got = strings.TrimPrefix(got, " "); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}
