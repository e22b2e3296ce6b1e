package clusterinit

import (
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
)

func TestNextStepsMentionNewNodesOnlyIfThereAreAny(t *testing.T) {
	newCluster(t)
	for _, c := range []struct {
		args       string
		hasNewNode bool
	}{{"--node n4=127.0.0.1:4", true}, {"--remove n4", false}} {
		var out strings.Builder
		app := cmd.NewApp(&cmd.Command{Name: "carillon", Subcommands: []*cmd.Command{Command()}}, "", nil)
		code := cmd.Run(t.Context(), app, strings.Fields("carillon init --dir prod "+c.args), nil, &out, &out)
		if code != exit.OK || strings.Contains(out.String(), "new node") != c.hasNewNode {
			t.Errorf("%s: exit %d:\n%s", c.args, code, &out)
		}
	}
}
