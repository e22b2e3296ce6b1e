package cli

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
)

// contextsCommand declares the contexts command.
func contextsCommand(dial connection.Dialer) *cmd.Command {
	return &cmd.Command{
		Name: "contexts", Usage: "Save and switch between connection settings",
		Description: "A context holds a server's address, a tenant and credentials. Commands use the one named by --context, or else\n" +
			"the current one. Flags and environment variables override its settings, and its credentials are sent only to\n" +
			"its own addresses. Contexts are stored in carillon/contexts.json in the user's configuration directory, or in\n" +
			"the file that $CARILLON_CONFIG names.",
		Examples: `# Save the settings for a cluster, and use them from now on.
			carillon contexts set prod --addr https://carillon.example.com:7070 --token-file prod.token
			carillon contexts use prod`,
		Subcommands: []*cmd.Command{
			{
				Name: "set", Usage: "Create a context or change some of its settings", ArgsUsage: "NAME",
				Description: "Only flags are saved, never environment variables. Files must exist, and are saved as absolute paths.",
				Examples: `# Save a cluster that has its own certificate authority.
					carillon contexts set prod --addr n1:7070,n2:7070,n3:7070 --tls-ca ca.pem --token-file prod.token
					# Change one setting and keep the others.
					carillon contexts set prod --tenant acme`,
				Flags: []flags.Flag{
					flags.String("addr", "Server `ADDRESS` as host:port or a URL; separate several with commas"),
					flags.String("tenant", "Default `TENANT`"),
					flags.String("token-file", "`FILE` with the bearer token"),
					flags.String("token", "Bearer `TOKEN` to store in the contexts file"),
					flags.String("tls-ca", "PEM `FILE` with the authorities that verify the server"),
					flags.String("tls-client-cert", "PEM `FILE` with a client certificate"),
					flags.String("tls-client-key", "PEM `FILE` with the private key of --tls-client-cert"),
					flags.Bool("allow-plaintext-token", "Send the token without TLS even to addresses other than loopback"),
					flags.Strings("clear", "Remove this `SETTING`, such as token or tls-ca; repeatable"),
				},
				Action: changing(func(c *cli.Context, f *connection.Contexts) error { return setContext(c, dial, f) }),
			},
			{
				Name: "use", Usage: "Make a context the current one", ArgsUsage: "NAME",
				Examples: `# Make prod the default for all commands.
					carillon contexts use prod`,
				Action: changing(useContext),
			},
			{
				Name: "list", Usage: "List the contexts, without their tokens",
				Examples: `# Show the contexts. A star marks the current one.
					carillon contexts list`,
				Action: cmd.Offline(listContexts),
			},
			{
				Name: "delete", Usage: "Delete a context; its token stays valid", ArgsUsage: "NAME",
				Examples: `# Forget the settings for staging.
					carillon contexts delete staging`,
				Action: changing(deleteContext),
			},
		},
	}
}

// changing returns an action that applies change and then prints the contexts.
func changing(change func(*cli.Context, *connection.Contexts) error) cmd.Offline {
	return func(c *cli.Context, print *output.Printer) error {
		if err := connection.ChangeContexts(c.Context, func(f *connection.Contexts) error { return change(c, f) }); err != nil {
			return err
		}
		return listContexts(c, print)
	}
}

var contextName = regexp.MustCompile(`^[A-Za-z0-9._:@+-]{1,128}$`)

func setContext(c *cli.Context, dial connection.Dialer, f *connection.Contexts) error {
	name := c.Args().First()
	if !contextName.MatchString(name) {
		return exit.Usagef(c, "NAME must be 1 to 128 characters of [A-Za-z0-9._:@+-]")
	}
	n, err := f.Contexts[name].Expanded()
	if err != nil {
		return err
	}
	settings := n.Fields()
	for _, flag := range c.StringSlice("clear") {
		switch {
		case settings[flag] == nil:
			return exit.Usagef(c, "--clear: unknown setting %q; the settings are %s", flag, strings.Join(slices.Sorted(maps.Keys(settings)), ", "))
		case c.IsSet(flag):
			return exit.Usagef(c, "--clear: %s cannot be both set and cleared", flag)
		}
		*settings[flag] = ""
	}
	if c.IsSet("token") && c.IsSet("token-file") {
		return exit.Usagef(c, "give either --token or --token-file, not both")
	}
	if err := n.Override(c); err != nil {
		return err
	}
	if n.Addr == "" {
		return exit.Usagef(c, "--addr is missing: a context needs the server's address")
	}
	if err := checkContext(c, dial, &n); err != nil {
		return err
	}
	f.Contexts[name] = n
	return nil
}

// checkContext checks that a client can be made from n, and makes its paths independent of the working directory.
func checkContext(c *cli.Context, dial connection.Dialer, n *connection.Settings) error {
	api, err := dial.NewClient(c, *n)
	if err != nil {
		return err
	}
	defer api.Close()
	for _, path := range []*string{&n.TokenFile, &n.CA, &n.ClientCert, &n.ClientKey} {
		if *path == "" {
			continue
		}
		if !connection.IsRegularFile(*path) {
			return exit.Usagef(c, "%s is not a regular file, so later commands could not read it", *path)
		}
		if *path, err = filepath.Abs(*path); err != nil {
			return fmt.Errorf("make the path absolute: %w", err)
		}
	}
	return nil
}

func useContext(c *cli.Context, f *connection.Contexts) error {
	f.Current = c.Args().First()
	_, err := f.Find(f.Current)
	return err
}

func deleteContext(c *cli.Context, f *connection.Contexts) error {
	name := c.Args().First()
	if _, err := f.Find(name); err != nil {
		return err
	}
	if delete(f.Contexts, name); f.Current == name {
		f.Current = ""
	}
	return nil
}

// listContexts prints the contexts without their tokens.
func listContexts(_ *cli.Context, print *output.Printer) error {
	f, err := connection.LoadContexts()
	if err != nil {
		return err
	}
	type shown struct {
		Name    string `json:"name"`
		Current bool   `json:"current"`
		connection.Settings
		HasToken bool `json:"hasToken,omitempty"`
	}
	all, rows := []shown{}, [][]string{{"CURRENT", "NAME", "ADDRESS", "TENANT", "CREDENTIALS"}}
	for _, name := range f.Names() {
		n, mark := f.Contexts[name], ""
		if name == f.Current {
			mark = "*"
		}
		rows = append(rows, []string{mark, name, n.Address(), cmp.Or(n.Tenant, connection.DefaultTenant), credentialsText(n)})
		s := shown{Name: name, Current: name == f.Current, Settings: n, HasToken: n.Token != ""}
		s.Token = ""
		all = append(all, s)
	}
	return print.Report(map[string]any{"contexts": all}, rows)
}

func credentialsText(n connection.Settings) string {
	var kinds []string
	if n.Token != "" {
		kinds = append(kinds, "stored token")
	}
	if n.TokenFile != "" {
		kinds = append(kinds, "token in "+n.TokenFile)
	}
	if n.ClientCert != "" {
		kinds = append(kinds, "certificate in "+n.ClientCert)
	}
	return cell.OrDash(strings.Join(kinds, ", "))
}
