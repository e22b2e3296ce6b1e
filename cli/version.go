package cli

import (
	"fmt"
	"runtime"
	"runtime/debug"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/node"
)

// version is the build information that the version command prints.
type version struct {
	Version  string `json:"version"`
	Revision string `json:"revision,omitempty"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// versionCommand declares the version command.
func versionCommand() *cmd.Command {
	return &cmd.Command{
		Name: "version", Usage: "Print version and build information",
		Examples: `# Print the version as JSON.
			carillon version -o json`,
		Action: cmd.Offline(func(_ *cli.Context, print *output.Printer) error {
			v := thisVersion()
			return print.Report(v, [][]string{
				{"version", v.Version}, {"revision", cell.OrDash(v.Revision)}, {"go", v.Go}, {"platform", v.Platform},
			})
		}),
	}
}

func thisVersion() version {
	v := version{Version: node.Version, Go: runtime.Version(), Platform: fmt.Sprintf("%s/%s", runtime.GOOS, runtime.GOARCH)}
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "vcs.revision" {
				v.Revision = s.Value
			}
		}
	}
	return v
}
