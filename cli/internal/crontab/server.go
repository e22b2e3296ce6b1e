package crontab

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/serve"
	"github.com/carillon-scheduler/carillon/node"
)

const embedded = "embedded server:"

// embeddedFlags are passed on to the serve command, which also reads its environment variables.
var embeddedFlags = []flags.Flag{
	flags.String("data", "Data `DIRECTORY`").Default(node.DefaultConfig().DataDir).In(embedded),
	flags.String("listen", "`ADDRESS` of the console and the API, as host:port").Default(node.DefaultConfig().Listen).In(embedded),
	flags.Bool("insecure", "Allow a non-loopback address without TLS").In(embedded),
	flags.String("config", "Read further settings of 'carillon serve' from this YAML `FILE`").In(embedded),
}

// server is a server that can be called.
type server struct {
	connection.Settings
	// stateDir is the default directory for the state of notifications. It is empty unless the server is embedded.
	stateDir string
}

// isRemote reports whether the command uses another server. The current context does not count: it is for interactive commands.
func isRemote(c *cli.Context) bool { return c.IsSet("addr") || c.IsSet("context") }

// serverSettings returns how to call the server. For an embedded one, withServer adds the address.
func serverSettings(c *cli.Context) (connection.Settings, error) {
	if !isRemote(c) {
		settings := connection.Settings{Tenant: connection.DefaultTenant}
		err := settings.Override(c)
		return settings, err
	}
	for _, f := range embeddedFlags {
		if c.IsSet(f.Name) {
			return connection.Settings{}, exit.Usagef(c, "--%s is for the embedded server, but --addr or --context selects another; "+
				"check CARILLON_ADDR and CARILLON_CONTEXT too", f.Name)
		}
	}
	return connection.Resolve(c)
}

// withServer calls use once the server can be called. An embedded server runs until use has returned, so that commands that end
// during a shutdown are recorded. If it fails, the context of use is cancelled.
func withServer(ctx context.Context, c *cli.Context, settings connection.Settings, use func(context.Context, server) error) error {
	if isRemote(c) {
		return use(ctx, server{Settings: settings})
	}
	log, err := flags.NewLogger(c)
	if err != nil {
		return err
	}
	ctx, failed := context.WithCancel(ctx)
	defer failed()
	serving, stop := context.WithCancel(context.WithoutCancel(ctx))
	ready, ended := make(chan server, 1), make(chan error, 1)
	go func() {
		defer failed()
		ended <- serve.Embed(serving, serveArgs(c), rand.Text(), c.App.ErrWriter, func(address string, config node.Config) {
			ready <- server{embeddedSettings(settings, address, config.Security), filepath.Join(config.DataDir, "notifications")}
		})
	}()
	select {
	case at := <-ready:
		defer at.admitOwner(log)()
		err = use(ctx, at)
	case <-ctx.Done():
	}
	stop()
	if failure := <-ended; failure != nil {
		return errors.Join(fmt.Errorf("embedded server: %w", failure), err)
	}
	return err
}

func serveArgs(c *cli.Context) []string {
	level := c.String("log-level")
	if strings.EqualFold(level, "info") {
		level = "warn" // the log is about the commands
	}
	args := []string{"--log-level", level, "--log-format", c.String("log-format")}
	if c.IsSet("console-url") { // the server must accept that host name
		args = append(args, "--console-url", c.String("console-url"))
	}
	for _, f := range embeddedFlags {
		if c.IsSet(f.Name) {
			args = append(args, fmt.Sprintf("--%s=%v", f.Name, c.Value(f.Name)))
		}
	}
	return args
}

// embeddedSettings adds the address of an embedded server to settings, and its owner's token.
func embeddedSettings(settings connection.Settings, address string, security node.Security) connection.Settings {
	if host, port, _ := net.SplitHostPort(address); net.ParseIP(host).IsUnspecified() {
		address = net.JoinHostPort("127.0.0.1", port)
	}
	if settings.Addr = "http://" + address; security.TLSCertFile != "" {
		settings.Addr = "https://" + address
	}
	settings.Token, settings.TokenFile, settings.PlaintextToken = security.OwnerToken, "", true // the token does not leave this host
	return settings
}

// admitOwner lets the user's browser and other commands use an embedded server, until revoke is called.
func (s server) admitOwner(log *slog.Logger) (revoke func()) {
	log.Info("sign in to the console with this link, and keep it private", "link", s.consoleURL()+"sign-in?owner="+s.Token)
	_, hostPort, _ := strings.Cut(s.Addr, "://")
	path, err := connection.SaveOwnerToken(hostPort, s.Token)
	if err != nil {
		log.Warn("cannot save the token for your other carillon commands; give them the end of the sign-in link in CARILLON_TOKEN", "error", err)
		return func() {}
	}
	return func() { _ = os.Remove(path) } // the token ends with the server anyway
}

// consoleURL returns the address of the console on the first server.
func (s server) consoleURL() string {
	address, _, _ := strings.Cut(s.Address(), ",")
	if !strings.Contains(address, "://") {
		address = "http://" + address
	}
	return strings.TrimSuffix(address, "/") + "/console/"
}
