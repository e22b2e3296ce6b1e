package cli

import (
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
)

func TestTheStatusOfASingleNodeNamesACommandForEachGap(t *testing.T) {
	s := startReal(t)
	for _, scope := range []string{"node", "zone", "region", "all-disks"} {
		s.wantLine("cluster status", exit.OK, `\n`+scope+` +no +.+\n.+:\n +carillon `)
	}
	s.wantLine("cluster status -o json", exit.OK, `(?s)"FAILURE_SCOPE_NODE".*is the only node`)
	page, _ := s.restCall("GET", "/console/cluster", "")
	for _, want := range []string{"All disks", "is the only node", "<code>carillon serve --data DIR --archive-to LOCATION"} {
		if !strings.Contains(page, want) {
			t.Errorf("the console lacks %q", want)
		}
	}
}
