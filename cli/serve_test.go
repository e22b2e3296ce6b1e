package cli

import (
	"regexp"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/serve"
	"github.com/carillon-scheduler/carillon/internal/launch"
)

func TestServeVariablesMeanNothingElse(t *testing.T) {
	// Kubernetes sets these for each Service whose name starts with "carillon".
	injected := regexp.MustCompile(`_(SERVICE_HOST|PORT)$|_SERVICE_PORT_|_PORT_\d`)
	commands := leafCommands()
	for _, f := range commands["serve"].Flags {
		variable := f.(cli.DocGenerationFlag).GetEnvVars()[0]
		if injected.MatchString(variable) || variable == connection.ConfigVariable {
			t.Errorf("%s already has another meaning", variable)
		}
		for name, c := range commands {
			// The commands that open a data directory or a backup share the server's key on purpose, and those that send
			// notifications share its console's URL.
			if name != "serve" && hasVariable(c, variable) && variable != "CARILLON_ENCRYPTION_KEY_FILE" && variable != "CARILLON_CONSOLE_URL" {
				t.Errorf("%s also sets a flag of %q", variable, name)
			}
		}
	}
}

func TestTheDemosServerIgnoresTheSettingsOfARealNode(t *testing.T) {
	t.Setenv("CARILLON_SERVE_CONFIG", "missing.yaml")
	t.Setenv("CARILLON_SHARDS", "0")
	server, err := serve.StartChild(t.Context(), t.TempDir(), launch.AnyPort)
	if err != nil {
		t.Fatal(err)
	}
	if err := server.Stop(); err != nil {
		t.Error(err)
	}
}
