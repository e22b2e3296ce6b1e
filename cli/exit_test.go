package cli

import (
	"bytes"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/serve"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
)

func TestAnErrorSaysWhatToDoNext(t *testing.T) {
	address := testserver.Addr(t)
	dir := t.TempDir()
	server, err := serve.StartChild(t.Context(), dir, launch.AnyPort)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := server.Stop(); err != nil {
			t.Error(err)
		}
	}()
	for _, test := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"jobs", "list", "--addr", address, "--timeout", "100ms"}, exit.Unavailable, "Start one with 'carillon serve'"},
		{[]string{"bench", "accept", "--n", "10", "--target", address}, exit.Unavailable, "Start one with 'carillon serve'"},
		{[]string{"serve", "--data", dir, "--listen", "127.0.0.1:0"}, exit.Failed, "choose another directory with --data"},
		{[]string{"serve", "--data", t.TempDir(), "--listen", server.Addr}, exit.Failed, "choose another port with --listen"},
	} {
		var out, errs bytes.Buffer
		code := Run(t.Context(), append([]string{"carillon"}, test.args...), nil, &out, &errs)
		if code != test.code || !strings.Contains(errs.String(), test.want) {
			t.Errorf("%q exits with %d and says %q", test.args, code, errs.String())
		}
	}
}

func TestSynonymsAreOfWordsThatExist(t *testing.T) {
	known := map[string]bool{}
	var walk func(commands []*cli.Command)
	walk = func(commands []*cli.Command) {
		for _, c := range commands {
			known[c.Name] = true
			for _, flag := range c.Flags {
				known[flags.Dashed(flag.Names()[0])] = true
			}
			walk(c.Subcommands)
		}
	}
	walk(newApp("carillon", client.New).Commands)
	for word, meanings := range flags.Synonyms {
		for _, meaning := range meanings {
			if !known[meaning] {
				t.Errorf("%q stands for %q, which is no command or flag", word, meaning)
			}
		}
	}
}
