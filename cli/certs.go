package cli

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/manifest"
	"github.com/carillon-scheduler/carillon/internal/certs"
)

var certsExamples = map[string]string{
	"carillon certs": `# Create an authority and a server certificate, then a certificate for a worker.
		carillon certs create --dir certs --host localhost --host 127.0.0.1
		carillon certs client --dir certs billing-worker`,
	"carillon certs create": `# Create one certificate for the three nodes of a cluster. Run it again to renew the certificate.
		carillon certs create --dir certs --host carillon.example.com --host 10.0.0.1,10.0.0.2,10.0.0.3`,
	"carillon certs client": `# Write certs/client-billing-worker.pem and its key, valid for 90 days.
		carillon certs client --dir certs --valid-for 90d billing-worker`,
}

func (p *program) certsCommands() []*cli.Command {
	return []*cli.Command{{
		Name: "certs", Usage: "Create TLS certificates with a private authority",
		Description: "These commands only write files and need no server. Certificates from any other authority work as well.",
		Subcommands: []*cli.Command{
			p.issueCommand(cli.Command{
				Name: "create", Usage: "Create a server certificate, and an authority if there is none",
				Description: "Writes server.pem and server-key.pem for 'serve --tls-cert' and '--tls-key', replacing earlier ones. The authority\n" +
					"is in ca.pem, which callers pass as --tls-ca, and ca-key.pem, which no server or caller needs: keep it private.",
				Flags: []cli.Flag{&cli.StringSliceFlag{
					Name: "host", Usage: "Host `NAME` or IP address that callers connect to; repeat it or separate several with commas (required)",
				}},
			}, issueServerCertificate),
			p.issueCommand(cli.Command{
				Name: "client", Usage: "Create a client certificate for a DNS name or URI", ArgsUsage: "NAME",
				Description: "Writes client-NAME.pem and client-NAME-key.pem for --tls-client-cert and --tls-client-key. Servers accept them if\n" +
					"they run with '--tls-client-ca ca.pem'. Give the name a role with 'carillon bindings put'.",
			}, issueClientCertificate),
		},
	}}
}

// issueCommand completes command as one that writes a certificate with issue and prints its files.
func (p *program) issueCommand(command cli.Command, issue func(*cli.Context, certs.Directory, time.Duration) (certs.Issued, error)) *cli.Command {
	command.Flags = append(command.Flags,
		&cli.StringFlag{Name: "dir", Value: "certs", Usage: "`DIRECTORY` with the authority and its certificates"},
		&cli.StringFlag{Name: "valid-for", Value: "365d", Usage: "`DURATION` until the certificate expires; it never outlives its authority"},
		&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Value: "table", Usage: "Output `FORMAT`: table or json"},
	)
	command.Action = func(c *cli.Context) error {
		if err := checkArguments(c, command.ArgsUsage); err != nil {
			return err
		}
		print, err := newPrinter(c, p.stdout)
		if err != nil {
			return err
		}
		lifetime, err := manifest.ParseDuration(c.String("valid-for"))
		if err != nil {
			return usage(c, "--valid-for: %s", err)
		}
		if lifetime < time.Minute {
			return usage(c, "--valid-for must be at least 1m, is %s", c.String("valid-for"))
		}
		issued, err := issue(c, certs.Directory(c.String("dir")), lifetime)
		if err != nil {
			return err
		}
		return printIssued(print, issued)
	}
	return &command
}

func issueServerCertificate(c *cli.Context, dir certs.Directory, lifetime time.Duration) (certs.Issued, error) {
	var hosts []string
	for _, list := range c.StringSlice("host") {
		for host := range strings.SplitSeq(list, ",") {
			host = strings.Trim(host, " []")
			if err := certs.CheckHost(host); err != nil {
				return certs.Issued{}, usage(c, "--host: %s", err)
			}
			hosts = append(hosts, host)
		}
	}
	if len(hosts) == 0 {
		return certs.Issued{}, usage(c, "--host is required: give each name or address that callers connect to, such as --host localhost")
	}
	return dir.IssueServer(lifetime, hosts...)
}

func issueClientCertificate(c *cli.Context, dir certs.Directory, lifetime time.Duration) (certs.Issued, error) {
	if err := certs.CheckClientName(c.Args().First()); err != nil {
		return certs.Issued{}, usage(c, "NAME: %s", err)
	}
	return dir.IssueClient(lifetime, c.Args().First())
}

func printIssued(print *printer, issued certs.Issued) error {
	if print.json {
		encoder := json.NewEncoder(print.w)
		encoder.SetIndent("", "  ")
		return encoder.Encode(issued)
	}
	return print.table([][]string{
		{"authority", issued.CAFile}, {"certificate", issued.CertFile}, {"key", issued.KeyFile},
		{"names", strings.Join(issued.Names, ", ")}, {"expires", issued.Expires.Format(time.RFC3339)},
	})
}
