package access

import (
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
)

// CertsCommand declares the certs command.
func CertsCommand() *cmd.Command {
	return &cmd.Command{
		Name: "certs", Usage: "Create TLS certificates with a private authority",
		Description: "These commands only write files and need no server. Certificates from any other authority work as well.",
		Examples: `# Create an authority and a server certificate, then a certificate for a worker.
			carillon certs create --dir certs --host localhost --host 127.0.0.1
			carillon certs client --dir certs billing-worker`,
		Subcommands: []*cmd.Command{
			{
				Name: "create", Usage: "Create a server certificate, and an authority if there is none",
				Description: "Writes server.pem and server-key.pem for 'serve --tls-cert' and '--tls-key', replacing earlier ones. The authority\n" +
					"is in ca.pem, which callers pass as --tls-ca, and ca-key.pem, which no server or caller needs: keep it private.",
				Examples: `# Create one certificate for the three nodes of a cluster. Run it again to renew the certificate.
					carillon certs create --dir certs --host carillon.example.com --host 10.0.0.1,10.0.0.2,10.0.0.3`,
				Flags: append([]flags.Flag{
					flags.Strings("host", "Host `NAME` or IP address that callers connect to; repeat it or separate several with commas (required)"),
				}, issueFlags...),
				Action: issuing(issueServerCertificate),
			},
			{
				Name: "client", Usage: "Create a client certificate for a DNS name or URI", ArgsUsage: "NAME",
				Description: "Writes client-NAME.pem and client-NAME-key.pem for --tls-client-cert and --tls-client-key. Servers accept them if\n" +
					"they run with '--tls-client-ca ca.pem'. Give the name a role with 'carillon bindings put'.",
				Examples: `# Write certs/client-billing-worker.pem and its key, valid for 90 days.
					carillon certs client --dir certs --valid-for 90d billing-worker`,
				Flags:  issueFlags,
				Action: issuing(issueClientCertificate),
			},
		},
	}
}

// issueFlags are the flags that issuing reads.
var issueFlags = []flags.Flag{
	flags.String("dir", "`DIRECTORY` with the authority and its certificates").Default("certs"),
	flags.String("valid-for", "`DURATION` until the certificate expires; it never outlives its authority").Default("365d"),
}

// issuing returns an action that writes a certificate with issue and prints its files.
func issuing(issue func(*cli.Context, certs.Directory, time.Duration) (certs.Issued, error)) cmd.Offline {
	return func(c *cli.Context, print *output.Printer) error {
		lifetime, err := userinput.ParseDuration(c.String("valid-for"))
		if err != nil {
			return exit.Usagef(c, "--valid-for: %s", err)
		}
		if lifetime < time.Minute {
			return exit.Usagef(c, "--valid-for must be at least 1m, is %s", c.String("valid-for"))
		}
		issued, err := issue(c, certs.Directory(c.String("dir")), lifetime)
		if err != nil {
			return err
		}
		return print.Report(issued, [][]string{
			{"authority", issued.CAFile}, {"certificate", issued.CertFile}, {"key", issued.KeyFile},
			{"names", strings.Join(issued.Names, ", ")}, {"expires", issued.Expires.Format(time.RFC3339)},
		})
	}
}

func issueServerCertificate(c *cli.Context, dir certs.Directory, lifetime time.Duration) (certs.Issued, error) {
	var hosts []string
	for _, list := range c.StringSlice("host") {
		for host := range strings.SplitSeq(list, ",") {
			host = strings.Trim(host, " []")
			if err := certs.CheckHost(host); err != nil {
				return certs.Issued{}, exit.Usagef(c, "--host: %s", err)
			}
			hosts = append(hosts, host)
		}
	}
	if len(hosts) == 0 {
		return certs.Issued{}, exit.Usagef(c, "--host is required: give each name or address that callers connect to, such as --host localhost")
	}
	return dir.IssueServer(lifetime, hosts...)
}

func issueClientCertificate(c *cli.Context, dir certs.Directory, lifetime time.Duration) (certs.Issued, error) {
	if err := certs.CheckClientName(c.Args().First()); err != nil {
		return certs.Issued{}, exit.Usagef(c, "NAME: %s", err)
	}
	return dir.IssueClient(lifetime, c.Args().First())
}
