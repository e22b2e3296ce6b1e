package cli

import (
	"bytes"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/serve"
	"github.com/carillon-scheduler/carillon/internal/launch"
)

// A node that runs, and one that has lost nothing, are not rescued.
func TestARescueThatIsNone(t *testing.T) {
	dir := t.TempDir()
	rescue := func(code int, says string, args ...string) {
		t.Helper()
		var out, errs bytes.Buffer
		got := Run(t.Context(), append([]string{"carillon", "cluster", "rescue"}, args...), strings.NewReader("n1\n"), &out, &errs)
		if got != code || !strings.Contains(errs.String(), says) {
			t.Errorf("%q exits with %d and says %q", args, got, errs.String())
		}
	}
	rescue(exit.Usage, "data")
	rescue(exit.Usage, "--output must be", "--data", dir, "-o", "xml")
	rescue(exit.Failed, "no node has run on it", "--data", dir, "--yes")
	server, err := serve.StartChild(t.Context(), dir, launch.AnyPort)
	if err != nil {
		t.Fatal(err)
	}
	rescue(exit.Failed, "in use", "--data", dir, "--yes")
	if err := server.Stop(); err != nil {
		t.Fatal(err)
	}
	rescue(exit.Precondition, "it is a cluster of its own; start it", "--data", dir, "--yes")
}
