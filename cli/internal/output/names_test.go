package output

import (
	"slices"
	"strings"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestNamesLeadOnATerminalAndMoveNoColumnInAPipe(t *testing.T) {
	type job = *carillonv1.Job
	plain, named := []job{{Id: "a"}}, []job{{Id: "b", UniqueKey: "k"}}
	names := Names[job]{Heading: "NAME", Of: func(j job) (string, bool) { return j.UniqueKey, j.UniqueKey != "" }}
	for _, c := range []struct {
		jobs       []job
		isTerminal bool
		want       string
	}{
		{plain, true, "ID a"},
		{named, true, "NAME ID k b"},
		{named, false, "ID NAME b k"},
		{append(slices.Repeat(plain, tableBlock), named...), false, "ID NAME " + strings.Repeat("a - ", tableBlock) + "b k"},
	} {
		var out strings.Builder
		p := &Printer{Out: &out, IsTerminal: c.isTerminal}
		_, err := ListNamed(p, "jobs", Items(c.jobs), 0, []string{"ID"}, names, func(j job) []string { return []string{j.Id} })
		if got := strings.Join(strings.Fields(out.String()), " "); got != c.want || err != nil {
			t.Errorf("got %.80q, %v; want %.80q", got, err, c.want)
		}
	}
}
