package serve

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/client"
)

// parseServe runs serve's handling of flags, variables and the configuration file, and then action instead of a node.
func parseServe(t *testing.T, flags string, action cli.ActionFunc) error {
	t.Helper()
	command := Command()
	command.Action = cmd.Plain(action)
	app := cmd.NewApp(&cmd.Command{Name: "carillon", Subcommands: []*cmd.Command{command}}, "", client.New)
	app.Writer, app.ErrWriter = io.Discard, io.Discard
	return app.RunContext(t.Context(), cmd.Arrange(app, strings.Fields("carillon serve "+flags)))
}

// servedValue returns the value that a flag of serve has after parsing.
func servedValue(t *testing.T, flags, name string) (value string) {
	t.Helper()
	err := parseServe(t, flags, func(c *cli.Context) error {
		value = fmt.Sprint(c.Value(name))
		if list, ok := c.Value(name).(cli.StringSlice); ok {
			value = strings.Join(list.Value(), "|")
		}
		return nil
	})
	if err != nil {
		t.Fatalf("serve %s: %v", flags, err)
	}
	return value
}

// configFile writes a configuration file, and returns the flag that selects it.
func configFile(t *testing.T, content string) (flag string) {
	t.Helper()
	t.Chdir(t.TempDir())
	const path = "carillon.yaml"
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return "--config " + path
}

func TestEveryServeFlagOverridesItsVariableWhichOverridesTheFile(t *testing.T) {
	for _, f := range flags.Build(Command().Flags) {
		name := f.Names()[0]
		if name == configFlag {
			continue
		}
		t.Run(name, func(t *testing.T) {
			var file, variable, flag string
			switch f.(type) {
			case *cli.StringFlag, *cli.StringSliceFlag:
				file, variable, flag = "a", "b", "c"
			case *cli.IntFlag, *cli.Int64Flag, *cli.UintFlag, *cli.Uint64Flag:
				file, variable, flag = "101", "102", "103"
			case *cli.DurationFlag:
				file, variable, flag = "41s", "42s", "43s"
			case *cli.BoolFlag:
				file, variable, flag = "true", "false", "true"
			default:
				t.Fatalf("teach setting.Parse and this test about %T", f)
			}
			if len(f.(cli.DocGenerationFlag).GetEnvVars()) > 0 {
				t.Error("remove the flag's FromEnv; withSettings gives it a variable")
			}
			t.Setenv(flags.Variable(name), "") // restores the old value afterwards
			os.Unsetenv(flags.Variable(name))
			list := configFile(t, name+": "+file)
			got := []string{servedValue(t, list, name)}
			t.Setenv(flags.Variable(name), variable)
			got = append(got, servedValue(t, list, name), servedValue(t, list+" --"+name+"="+flag, name))
			if want := []string{file, variable, flag}; !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func TestServeHasItsOwnVariableForItsFile(t *testing.T) {
	t.Setenv(connection.ConfigVariable, "contexts.json")
	t.Setenv(serveConfigVariable, strings.Fields(configFile(t, "name: from-file"))[1])
	if got := servedValue(t, "", "name"); got != "from-file" {
		t.Errorf("the name is %q, want the one from the file in %s", got, serveConfigVariable)
	}
}

func TestAShardCountFromAnySourceTurnsAutomaticSplitsOff(t *testing.T) {
	for _, tc := range []struct {
		flag, variable, file string
		shards               int
		autoSplit            bool
	}{
		{shards: 1, autoSplit: true},
		{flag: "--shards 1", shards: 1},
		{flag: "--shards 16", shards: 16},
		{variable: "1", shards: 1},
		{file: "shards: 1", shards: 1},
	} {
		t.Setenv("CARILLON_SHARDS", tc.variable)
		err := parseServe(t, configFile(t, tc.file)+" "+tc.flag, func(c *cli.Context) error {
			config, err := nodeConfig(c)
			if config.Shards != tc.shards || config.AutoSplit != tc.autoSplit {
				t.Errorf("%+v: Shards is %d and AutoSplit is %t", tc, config.Shards, config.AutoSplit)
			}
			return err
		})
		if err != nil {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}

func TestServeFileForms(t *testing.T) {
	for _, tc := range []struct{ content, name, want string }{
		{"", "shards", "1"},
		{"# only a comment\n---\n", "shards", "1"},
		{"\uFEFF---\r\nshards: 010\r\n", "shards", "10"},
		{`{"shards": "4"}`, "shards", "4"},
		{"name: 007", "name", "007"},
		{"insecure: yes", "insecure", "true"},
		{"cache-bytes: 2GiB", "cache-bytes", "2147483648"},
		{"event-retention: 2d", "event-retention", "48h0m0s"},
		{"verify-every: 0", "verify-every", "0s"},
		{"join: [a:1, b:2]", "join", "a:1|b:2"},
		{"join: a:1, b:2", "join", "a:1|b:2"},
		{"peers:\n  n2: b:2\n  n1: a:1", "peers", "n2=b:2,n1=a:1"},
		{"peers:\n- n1=a:1\n- n2=b:2", "peers", "n1=a:1,n2=b:2"},
		{"locality: {region: eu, zone: a}", "locality", "region=eu,zone=a"},
		{"tls-cert: &pem both.pem\ntls-key: *pem", "tls-key", "both.pem"},
		{"shards: 3\n" + strings.Repeat("#", 256<<10-10), "shards", "3"},
	} {
		if got := servedValue(t, configFile(t, tc.content), tc.name); got != tc.want {
			t.Errorf("%.80q: %s is %q, want %q", tc.content, tc.name, got, tc.want)
		}
	}
}

func TestServeVariableForms(t *testing.T) {
	list := configFile(t, "shards: 4\njoin: [a:1]\ntzdata: zones")
	for _, tc := range []struct{ name, value, want string }{
		{"shards", "010", "10"},
		{"shards", "", "4"},
		{"tzdata", "", ""},
		{"join", "b:2, c:3", "b:2|c:3"},
		{"join", "", ""},
	} {
		t.Setenv(flags.Variable(tc.name), tc.value)
		if got := servedValue(t, list, tc.name); got != tc.want {
			t.Errorf("%s=%q: got %q, want %q", flags.Variable(tc.name), tc.value, got, tc.want)
		}
	}
}

func TestServeErrorsNameTheirOrigin(t *testing.T) {
	validate := func(c *cli.Context) error {
		_, err := nodeConfig(c)
		return err
	}
	check := func(flags, want string) {
		t.Helper()
		if err := parseServe(t, flags, validate); exit.Code(t.Context(), err) != exit.Usage || !regexp.MustCompile(want).MatchString(err.Error()) {
			t.Errorf("got %v, want a usage error that matches %s", err, want)
		}
	}
	for content, want := range map[string]string{
		"name: a\nlog_level: debug":    `carillon.yaml:2: unknown key "log_level"; did you mean log-level\?`,
		"\nshards: many":               `carillon.yaml:2: shards: "many" is not a whole number`,
		"shards: 99999999999999999999": `carillon.yaml:1: shards: \d+ is out of range`,
		"cache-bytes: 1.5G":            `carillon.yaml:1: cache-bytes: .*is not a size`,
		"clock-hold: 60":               `carillon.yaml:1: clock-hold: .*60`,
		"insecure: maybe":              `carillon.yaml:1: insecure: "maybe" is neither true nor false`,
		"data: [a, b]":                 `carillon.yaml:1: data: takes a single value`,
		"join: [[a]]":                  `carillon.yaml:1: join: lists and mappings cannot be nested`,
		"tls-cert:":                    `carillon.yaml:1: tls-cert: a value is missing`,
		"name: a\nname: b":             `carillon.yaml:2: name: is already set on line 1`,
		"name: a\n---\nname: b":        `carillon.yaml:3: a second YAML document`,
		"name: a\ndata: b: c":          `carillon.yaml:2: invalid YAML`,
		"join:\n\t- a:1":               `carillon.yaml:2: invalid YAML.*line 2 is indented with a tab`,
		"name:\u00a0a\ndata: b":        `invalid YAML.*line 1 has a no-break space`,
		"name=a":                       `carillon.yaml:1: expected lines of the form`,
		"config: other.yaml":           `carillon.yaml:1: config: .*cannot include another`,
		"name: a\nshards: 0":           `--shards: must be between .*\(shards is set by .*carillon.yaml:2\)`,
		"log-level: loud":              `--log-level must be .*\(log-level is set by .*carillon.yaml:1\)`,
		strings.Repeat("#", 256<<10+1): `carillon.yaml is larger than 256 KiB`,
	} {
		check(configFile(t, content), want)
	}
	check("--config missing.yaml", "open missing.yaml: ")
	check(configFile(t, "shards: 4")+" --shards 0", `got 0$`)
	t.Setenv("CARILLON_SHARDS", "0")
	check("", `\(shards is set by CARILLON_SHARDS\)`)
	t.Setenv("CARILLON_SHARDS", "many")
	check("", `^CARILLON_SHARDS: "many" is not a whole number`)
}
