// Package notifier declares the flags that configure notifications, and runs a notifier for each destination that they name. The
// commands that send notifications call it. Run waits for its goroutines.
package notifier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"
	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/certs"
	"github.com/carillon-scheduler/carillon/notify"
)

// Flags returns the flags that New reads.
func Flags() []flags.Flag {
	const general, email = "notifications:", "email:"
	return []flags.Flag{
		flags.String("slack-url", "Post to this Slack-compatible webhook `URL`; it is a secret, so prefer the variable").FromEnv().In(general),
		flags.String("notify-command", "Run this shell `COMMAND` with each notification on standard input").In(general),
		flags.String("console-url", "`URL` of the web console in links").DefaultText("the server's address").FromEnv().In(general),
		flags.Duration("repeat-interval", "Report a job's further problems at most once per `DURATION`").Default(notify.DefaultRepeatInterval).In(general),
		StateDirFlag.In(general),
		flags.String("smtp-addr", "Send email through the SMTP server at this `ADDRESS` (host:port)").FromEnv().In(email),
		flags.Strings("mail-to", "Send email to these comma-separated `ADDRESSES`; repeatable").In(email),
		flags.String("mail-from", "Sender's `ADDRESS`").DefaultText("carillon at this host").FromEnv().In(email),
		flags.String("smtp-tls", "`MODE`: starttls, tls or none").DefaultText("tls on port 465, none on loopback, otherwise starttls").FromEnv().In(email),
		flags.String("smtp-ca", "PEM `FILE` with the authorities that verify the SMTP server, instead of the system's").FromEnv().In(email),
		flags.String("smtp-user", "User `NAME` at the SMTP server").FromEnv().In(email),
		flags.String("smtp-password-file", "`FILE` with that user's password; read again for each message").FromEnv().In(email),
	}
}

// StateDirFlag is the flag that StateDir reads.
var StateDirFlag = flags.String("state-dir", "`DIRECTORY` that keeps grouped repeats across restarts").
	DefaultText("~/.local/state/carillon").FromEnv()

// StateDir returns the directory that --state-dir names, or else fallback, or else the user's.
func StateDir(c *cli.Context, fallback string) (string, error) {
	if dir := cmp.Or(c.String("state-dir"), fallback); dir != "" {
		return dir, nil
	}
	if dir := os.Getenv("XDG_STATE_HOME"); dir != "" {
		return filepath.Join(dir, "carillon"), nil
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return "", exit.Usagef(c, "--state-dir is missing, and has no default: %s", err)
	}
	return filepath.Join(home, ".local", "state", "carillon"), nil
}

// MailTo returns the addresses in --mail-to.
func MailTo(c *cli.Context) (addresses []string) {
	for _, list := range c.StringSlice("mail-to") {
		addresses = append(addresses, strings.Split(list, ",")...)
	}
	return addresses
}

// Set holds a notifier for each destination.
type Set []*notify.Notifier

// New returns the notifiers that Flags describe, which may be none. Each is configured as base, with -email, -slack or -command
// appended to its consumer's name. base.Recipients applies only to email, and replaces --mail-to. base.StateDir is the default of
// --state-dir, and may be empty. Links lead to server unless --console-url is set.
func New(c *cli.Context, api *client.Client, server connection.Settings, base notify.Config) (Set, error) {
	configs, err := destinations(c, base)
	if err != nil || len(configs) == 0 {
		return nil, err
	}
	stateDir, err := StateDir(c, base.StateDir)
	if err != nil {
		return nil, err
	}
	if c.Duration("repeat-interval") <= 0 {
		return nil, exit.Usagef(c, "--repeat-interval must be positive, is %s", c.Duration("repeat-interval"))
	}
	address, _, _ := strings.Cut(server.Address(), ",")
	if address = strings.TrimRight(strings.TrimSpace(address), "/"); !strings.Contains(address, "://") {
		address = "http://" + address
	}
	set := make(Set, len(configs))
	for i, config := range configs {
		config.StateDir, config.RepeatInterval = stateDir, c.Duration("repeat-interval")
		config.ConsoleURL = cmp.Or(c.String("console-url"), address+"/console/")
		if set[i], err = notify.New(api, config); err != nil {
			return nil, exit.Usagef(c, "--%s", err)
		}
	}
	return set, nil
}

// destinations returns a copy of base for each destination in the flags.
func destinations(c *cli.Context, base notify.Config) (configs []notify.Config, err error) {
	add := func(name string, to notify.Destination) {
		config := base
		config.Consumer, config.Destination = base.Consumer+"-"+name, to
		configs = append(configs, config)
	}
	switch hasRecipients := c.IsSet("mail-to") || base.Recipients != nil; {
	case c.IsSet("mail-to") && !c.IsSet("smtp-addr"):
		return nil, exit.Usagef(c, "--mail-to needs --smtp-addr")
	case c.IsSet("smtp-addr") && !hasRecipients:
		return nil, exit.Usagef(c, "--smtp-addr needs --mail-to")
	case c.IsSet("smtp-addr"):
		email, err := newEmail(c, base)
		if err != nil {
			return nil, exit.Usagef(c, "--%s", err)
		}
		add("email", email)
	}
	base.Recipients = nil
	if c.IsSet("slack-url") {
		slack, err := notify.NewSlack(c.String("slack-url"))
		if err != nil {
			return nil, exit.Usagef(c, "--%s", err)
		}
		add("slack", slack)
	}
	if c.IsSet("notify-command") {
		add("command", &notify.Command{Line: c.String("notify-command"), Output: c.App.ErrWriter})
	}
	return configs, nil
}

func newEmail(c *cli.Context, base notify.Config) (*notify.Email, error) {
	config := notify.EmailConfig{
		Addr: c.String("smtp-addr"), Security: notify.Security(c.String("smtp-tls")), Username: c.String("smtp-user"),
		PasswordFile: c.String("smtp-password-file"), From: c.String("mail-from"), To: MailTo(c), Logger: base.Logger,
	}
	if c.IsSet("smtp-ca") {
		text, err := certs.ReadFile(c.String("smtp-ca"))
		if err == nil {
			config.RootCAs, err = certs.ParsePool(text)
		}
		if err != nil {
			return nil, fmt.Errorf("smtp-ca: %w", err)
		}
	}
	return notify.NewEmail(config)
}

// Run runs the notifiers until ctx ends or one of them fails. It returns at once if there are none.
func (s Set) Run(ctx context.Context) error {
	running, ctx := errgroup.WithContext(ctx)
	for _, n := range s {
		running.Go(func() error { return n.Run(ctx) })
	}
	return running.Wait()
}

// SendTest sends a sample message to every destination.
func (s Set) SendTest(ctx context.Context) (err error) {
	for _, n := range s {
		err = errors.Join(err, n.SendTest(ctx))
	}
	return err
}
