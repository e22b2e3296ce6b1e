package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/client"
)

var contextExamples = map[string]string{
	"carillon contexts": `# Save the settings for a cluster, and use them from now on.
		carillon contexts set prod --addr https://carillon.example.com:7070 --token-file prod.token
		carillon contexts use prod`,
	"carillon contexts set": `# Save a cluster that has its own certificate authority.
		carillon contexts set prod --addr n1:7070,n2:7070,n3:7070 --tls-ca ca.pem --token-file prod.token
		# Change one setting and keep the others.
		carillon contexts set prod --tenant acme`,
	"carillon contexts use": `# Make prod the default for all commands.
		carillon contexts use prod`,
	"carillon contexts list": `# Show the contexts. A star marks the current one.
		carillon contexts list`,
	"carillon contexts delete": `# Forget the settings for staging.
		carillon contexts delete staging`,
}

func (p *program) contextCommands() []*cli.Command {
	text := func(name, usage string) cli.Flag { return &cli.StringFlag{Name: name, Usage: usage} }
	return []*cli.Command{{
		Name: "contexts", Usage: "Save and switch between connection settings",
		Description: "A context holds a server's address, a tenant and credentials. Commands use the one named by --context, or else\n" +
			"the current one. Flags and environment variables override its settings, and its credentials are sent only to\n" +
			"its own addresses. Contexts are stored in carillon/contexts.json in the user's configuration directory, or in\n" +
			"the file that $CARILLON_CONFIG names.",
		Subcommands: []*cli.Command{
			p.contextsCommand(cli.Command{
				Name: "set", Usage: "Create a context or change some of its settings", ArgsUsage: "NAME",
				Description: "Only flags are saved, never environment variables. Files must exist, and are saved as absolute paths.",
				Flags: []cli.Flag{
					text("addr", "Server `ADDRESS` as host:port or a URL; separate several with commas"),
					text("tenant", "Default `TENANT`"),
					text("token-file", "`FILE` with the bearer token"),
					text("token", "Bearer `TOKEN` to store in the contexts file"),
					text("tls-ca", "PEM `FILE` with the authorities that verify the server"),
					text("tls-client-cert", "PEM `FILE` with a client certificate"),
					text("tls-client-key", "PEM `FILE` with the private key of --tls-client-cert"),
					&cli.BoolFlag{Name: "allow-plaintext-token", Usage: "Send the token without TLS even to addresses other than loopback"},
					&cli.StringSliceFlag{Name: "clear", Usage: "Remove this `SETTING`, such as token or tls-ca; repeatable"},
				},
			}, p.setContext),
			p.contextsCommand(cli.Command{Name: "use", Usage: "Make a context the current one", ArgsUsage: "NAME"}, useContext),
			p.contextsCommand(cli.Command{Name: "list", Usage: "List the contexts, without their tokens"}, nil),
			p.contextsCommand(cli.Command{Name: "delete", Usage: "Delete a context; its token stays valid", ArgsUsage: "NAME"}, deleteContext),
		},
	}}
}

// contextsCommand completes c as a command that applies change, if it is not nil, and then prints the contexts.
func (p *program) contextsCommand(c cli.Command, change func(*cli.Context, *contextsFile) error) *cli.Command {
	c.Flags = append(c.Flags, &cli.StringFlag{Name: "output", Aliases: []string{"o"}, Value: "table", Usage: "Output `FORMAT`: table or json"})
	c.Action = func(ctx *cli.Context) error {
		if err := checkArguments(ctx, c.ArgsUsage); err != nil {
			return err
		}
		print, err := newPrinter(ctx, p.stdout)
		if err != nil {
			return err
		}
		if change != nil {
			if err := changeContexts(ctx.Context, func(f *contextsFile) error { return change(ctx, f) }); err != nil {
				return err
			}
		}
		saved, err := loadContexts()
		if err != nil {
			return err
		}
		return print.contexts(saved)
	}
	return &c
}

var contextName = regexp.MustCompile(`^[A-Za-z0-9._:@+-]{1,128}$`)

func (p *program) setContext(c *cli.Context, f *contextsFile) error {
	name := c.Args().First()
	if !contextName.MatchString(name) {
		return usage(c, "NAME must be 1 to 128 characters of [A-Za-z0-9._:@+-]")
	}
	n := f.Contexts[name]
	settings := n.settings()
	for _, flag := range c.StringSlice("clear") {
		switch {
		case settings[flag] == nil:
			return usage(c, "--clear: unknown setting %q; the settings are %s", flag, strings.Join(slices.Sorted(maps.Keys(settings)), ", "))
		case c.IsSet(flag):
			return usage(c, "--clear: %s cannot be both set and cleared", flag)
		}
		*settings[flag] = ""
	}
	if c.IsSet("token") && c.IsSet("token-file") {
		return usage(c, "give either --token or --token-file, not both")
	}
	if err := n.override(c); err != nil {
		return err
	}
	if n.Addr == "" {
		return usage(c, "--addr is missing: a context needs the server's address")
	}
	if err := p.checkContext(c, &n); err != nil {
		return err
	}
	f.Contexts[name] = n
	return nil
}

// checkContext checks that a client can be made from n, and makes its paths independent of the working directory.
func (p *program) checkContext(c *cli.Context, n *connection) error {
	api, err := p.newClient(c, *n)
	if err != nil {
		return err
	}
	defer api.Close()
	for _, path := range []*string{&n.TokenFile, &n.CA, &n.ClientCert, &n.ClientKey} {
		if *path == "" {
			continue
		}
		if !isRegularFile(*path) {
			return usage(c, "%s is not a regular file, so later commands could not read it", *path)
		}
		if *path, err = filepath.Abs(*path); err != nil {
			return fmt.Errorf("make the path absolute: %w", err)
		}
	}
	return nil
}

func useContext(c *cli.Context, f *contextsFile) error {
	f.Current = c.Args().First()
	_, err := f.find(f.Current)
	return err
}

func deleteContext(c *cli.Context, f *contextsFile) error {
	name := c.Args().First()
	if _, err := f.find(name); err != nil {
		return err
	}
	if delete(f.Contexts, name); f.Current == name {
		f.Current = ""
	}
	return nil
}

func (f *contextsFile) find(name string) (connection, error) {
	n, ok := f.Contexts[name]
	if !ok {
		return n, fmt.Errorf("context %q %w%s; 'carillon contexts list' shows the contexts", name, client.ErrNotFound, didYouMean(name, f.names()))
	}
	return n, nil
}

// contexts prints the contexts without their tokens.
func (p *printer) contexts(f *contextsFile) error {
	type shown struct {
		Name    string `json:"name"`
		Current bool   `json:"current"`
		connection
		HasToken bool `json:"hasToken,omitempty"`
	}
	all, rows := []shown{}, [][]string{{"CURRENT", "NAME", "ADDRESS", "TENANT", "CREDENTIALS"}}
	for _, name := range f.names() {
		n, mark := f.Contexts[name], ""
		if name == f.Current {
			mark = "*"
		}
		rows = append(rows, []string{mark, name, n.address(), cmp.Or(n.Tenant, defaultTenant), credentialsText(n)})
		s := shown{Name: name, Current: name == f.Current, connection: n, HasToken: n.Token != ""}
		s.Token = ""
		all = append(all, s)
	}
	if !p.json {
		return p.table(rows)
	}
	e := json.NewEncoder(p.w)
	e.SetIndent("", "  ")
	return e.Encode(map[string]any{"contexts": all})
}

func credentialsText(n connection) string {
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
	return orDash(strings.Join(kinds, ", "))
}
