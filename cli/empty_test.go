package cli

import (
	"context"
	"errors"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
)

// leafCommands returns every command that has no subcommands, by its name without "carillon".
var leafCommands = sync.OnceValue(func() map[string]*cli.Command {
	leaves := map[string]*cli.Command{}
	var walk func(parent string, commands []*cli.Command)
	walk = func(parent string, commands []*cli.Command) {
		for _, c := range commands {
			name := strings.TrimSpace(parent + " " + c.Name)
			if len(c.Subcommands) == 0 {
				leaves[name] = c
			}
			walk(name, c.Subcommands)
		}
	}
	walk("", newApp("carillon", client.New).Commands)
	return leaves
})

// unsetenv removes a variable from the environment for the duration of the test.
func unsetenv(t *testing.T, name string) {
	t.Helper()
	t.Setenv(name, "") // restores the old value afterwards
	if err := os.Unsetenv(name); err != nil {
		t.Fatal(err)
	}
}

// noRequests is a transport that fails the test and stops the command when it is used.
type noRequests struct {
	t    *testing.T
	stop func()
}

func (n noRequests) Do(req *http.Request) (*http.Response, error) {
	n.t.Errorf("unexpected request: %s", req.URL.Path)
	n.stop()
	return nil, errors.New("unexpected request")
}

// wantRefused checks that a command line is a usage error that mentions want, and that it sends no request.
func wantRefused(t *testing.T, line, want string) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var out strings.Builder
	p := &invocation{stdin: strings.NewReader(""), stdout: &out, stderr: &out, transport: noRequests{t, cancel}}
	if code := p.run(ctx, words("carillon "+line)); code != exit.Usage || !strings.Contains(out.String(), want) {
		t.Errorf("%s: exit %d, want %d and %q in:\n%s", line, code, exit.Usage, want, &out)
	}
}

// requiredFlags returns a value for each flag that the parser insists on.
func requiredFlags(c *cli.Command) (flags string) {
	for _, f := range c.Flags {
		if required, ok := f.(cli.RequiredFlag); ok && required.IsRequired() {
			flags += " --" + f.Names()[0] + " x"
		}
	}
	return flags
}

// hasVariable reports whether an environment variable sets one of c's flags.
func hasVariable(c *cli.Command, variable string) bool {
	return slices.ContainsFunc(c.Flags, func(f cli.Flag) bool { return slices.Contains(f.(cli.DocGenerationFlag).GetEnvVars(), variable) })
}

func TestEveryCommandRefusesAnEmptyTenantOrAddress(t *testing.T) {
	for flag, variable := range map[string]string{"tenant": "CARILLON_TENANT", "addr": "CARILLON_ADDR"} {
		t.Run(flag, func(t *testing.T) {
			want := "--" + flag + " or " + variable + " is empty"
			for name, c := range leafCommands() {
				if !hasVariable(c, variable) {
					continue
				}
				line := name + requiredFlags(c)
				unsetenv(t, variable)
				wantRefused(t, line+" --"+flag+" ''", want)
				t.Setenv(variable, "")
				wantRefused(t, line, want)
			}
		})
	}
}

func TestEveryCommandRefusesAnEmptyArgument(t *testing.T) {
	for name, c := range leafCommands() {
		if c.ArgsUsage != "" && hasFlag(c, "addr") {
			wantRefused(t, name+requiredFlags(c)+" ''", "is empty")
		}
	}
	wantRefused(t, "jobs export a '' b", "ID is empty")
}

func TestEmptySelectorsAreRefused(t *testing.T) {
	for line, flag := range map[string]string{
		"jobs create --in 1h --id ''":                  "--id",
		"jobs create --in 1h --idempotency-key ''":     "--idempotency-key",
		"jobs create --cron @daily --zone ''":          "--zone",
		"jobs update a --queue ''":                     "--queue",
		"jobs export --prefix ''":                      "--prefix",
		"jobs export -l a=b -l ''":                     "--label",
		"jobs list --state ''":                         "--state",
		"jobs import - --name ''":                      "--name",
		"executions list --job ''":                     "--job",
		"dead-letters purge --reason ''":               "--reason",
		"dead-letters requeue --all --to-queue ''":     "--to-queue",
		"dead-letters requeue --all --request-id ''":   "--request-id",
		"cluster transfer --shard 1 --to ''":           "--to",
		"cluster transfer --shard 1 --from '' --to n2": "--from",
		"apply -f ''":                                  "--file",
	} {
		wantRefused(t, line, flag+" is empty")
	}
}

func TestEmptyValuesThatMeanSomethingAreAccepted(t *testing.T) {
	t.Setenv("CARILLON_TENANT", "") // the flag overrides it
	server := faulty.Start(t)
	for _, line := range []string{
		"jobs create --id a --cron @daily --payload x --fairness-key k --label empty=",
		"jobs update a --payload '' --fairness-key '' --content-type '' --exclude-weekdays ''",
		"jobs pause a --reason '' --by ''",
	} {
		out := session(t.Context(), server, slices.Concat(words(line), []string{"--tenant", "acme"}), nil)
		if strings.Contains(out, "\nexit ") {
			t.Errorf("%s:\n%s", line, out)
		}
	}
}
