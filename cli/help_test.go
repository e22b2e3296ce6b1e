package cli

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/client"
)

func helpOf(t *testing.T, command string) string {
	return session(t.Context(), nil, strings.Fields(strings.TrimPrefix(command, "carillon")+" --help"), nil)
}

func TestHelpShowsCommonEntriesOnTheFirstScreen(t *testing.T) {
	for command, entries := range map[string]string{
		"": "serve jobs work demo", "jobs": "create list get", "cluster": "status init",
		"jobs create": "--queue --in --cron --payload", "serve": "--data --listen --config", "work": "--queue --concurrency",
	} {
		screen := strings.Join(strings.Split(helpOf(t, command), "\n")[:23], "\n")
		for entry := range strings.FieldsSeq(entries) {
			if !strings.Contains(screen, "\n   "+entry+" ") {
				t.Errorf("%s is not on the first screen:\n%s", entry, screen)
			}
		}
	}
}

// shellCommands returns the arguments of each command line in a script.
func shellCommands(script string) (commands [][]string) {
	for line := range strings.Lines(strings.ReplaceAll(script, "\\\n", "")) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			commands = append(commands, words(line))
		}
	}
	return commands
}

func TestHelpFitsTheWidthAndKeepsItsMeaning(t *testing.T) {
	for _, width := range []int{60, 80} {
		t.Setenv("COLUMNS", strconv.Itoa(width))
		walkCommands("carillon", newApp("carillon", client.New).Commands, func(name string, c *cli.Command) {
			help := helpOf(t, name)
			for line := range strings.SplitSeq(help, "\n") {
				if utf8.RuneCountInString(line) > width && (width == 80 || len(words(strings.TrimSuffix(line, `\`))) > 1) {
					t.Errorf("%s: %q is wider than %d columns", name, line, width)
				}
			}
			description, declared, _ := strings.Cut(c.Description, "Examples:\n")
			if !strings.Contains(strings.Join(strings.Fields(help), " "), strings.Join(strings.Fields(description), " ")) {
				t.Errorf("%s: the description is incomplete:\n%s", name, help)
			}
			_, printed, _ := strings.Cut(help, "EXAMPLES:\n")
			printed, _, _ = strings.Cut(printed, "\nOPTIONS:")
			if !slices.EqualFunc(shellCommands(printed), shellCommands(declared), slices.Equal) {
				t.Errorf("%s: wrapping changed the examples:\n%s", name, printed)
			}
		})
	}
}

func TestHelpIgnoresAnUnusableWidth(t *testing.T) {
	for columns, same := range map[string]string{"": "80", "wide": "80", "0": "80", "-5": "80", "1": "40"} {
		t.Setenv("COLUMNS", columns)
		got := helpOf(t, "work")
		t.Setenv("COLUMNS", same)
		if got != helpOf(t, "work") {
			t.Errorf("COLUMNS=%s differs from COLUMNS=%s:\n%s", columns, same, got)
		}
	}
}

func TestUnknownCommandsSuggestTheRightOne(t *testing.T) {
	const restore, logs = "'carillon backup restore'", "'carillon executions logs'"
	const workflows = "'carillon jobs create --steps-file FILE' or 'carillon executions steps'"
	for line, want := range map[string]string{
		"jbos": "jobs", "JOBS": "jobs", "jbos create --in 5s": "jobs", "-o json jbos list": "jobs", "jobs lsit": "list",
		"restore": restore, "restroe": restore, "restore --from x": restore, "help restore": restore, "cluster restore -h": restore,
		"logs": logs, "log": logs, "logs -f x": logs, "jobs logs x": logs, "workflows": workflows, "workflow list": workflows,
		"status": "'carillon cluster status'", "dlq": "'carillon dead-letters'", "whoami": "'carillon auth whoami'",
		"tokens delete": "revoke", "executions rm": "cancel", "cluster remove": "remove-node", "workers delete": "", "cluster start": "",
		"jobs create --retries 3": "--max-attempts",
		"retries":                 "'carillon executions retry' or 'carillon dead-letters requeue' or 'carillon jobs create --max-attempts 3'",
		"jobs --queue mail list":  "", "nonsense": "", "worker": "work or workers", "jobs DELETE": "delete",
	} {
		got := session(t.Context(), nil, strings.Fields(line), nil)
		_, suggested, _ := strings.Cut(got, "did you mean ")
		if suggested, _, _ = strings.Cut(suggested, "?"); suggested != want || !strings.HasSuffix(got, "exit 2\n") {
			t.Errorf("%s: want the suggestion %q and exit code 2, got:\n%s", line, want, got)
		}
	}
}

func TestTopicsSuggestCommandsThatExist(t *testing.T) {
	for topic, lines := range flags.Topics {
		for _, line := range lines {
			if help := helpOf(t, line); !strings.HasPrefix(help, "NAME:") {
				t.Errorf("%s suggests %q:\n%s", topic, line, help)
			}
		}
	}
}
