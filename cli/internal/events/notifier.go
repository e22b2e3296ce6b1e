package events

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/base/panics"
	"github.com/carillon-scheduler/carillon/notify"
)

// This file declares the flags that configure notifications, and runs a notifier for each destination that they name. Run waits for its
// goroutines.

// NotifierFlags returns the flags that NewNotifiers reads.
func NotifierFlags() []flags.Flag {
	const general, email = "notifications:", "email:"
	return []flags.Flag{
		flags.String("slack-url", "Post to this Slack-compatible webhook `URL`; it is a secret, so prefer the variable").FromEnv().In(general),
		flags.String("slack-url-file", "`FILE` with the Slack URL; read for each message").In(general),
		flags.String("notify-command", "Run this shell `COMMAND` with each notification on standard input").In(general),
		flags.String("console-url", "`URL` of the web console in links").DefaultText("the server's address").FromEnv().In(general),
		flags.Duration("repeat-interval", "Report a job's further problems at most once per `DURATION`").Default(notify.DefaultRepeatInterval).In(general),
		stateDirFlag.In(general),
		flags.String("smtp-addr", "Send email through the SMTP server at this `ADDRESS` (host:port)").FromEnv().In(email),
		flags.Strings("mail-to", "Send email to these comma-separated `ADDRESSES`; repeatable").In(email),
		flags.String("mail-from", "Sender's `ADDRESS`").DefaultText("carillon at this host").FromEnv().In(email),
		flags.String("smtp-tls", "`MODE`: starttls, tls or none").DefaultText("tls on port 465, none on loopback, otherwise starttls").FromEnv().In(email),
		flags.String("smtp-ca", "PEM `FILE` with the authorities that verify the SMTP server, instead of the system's").FromEnv().In(email),
		flags.String("smtp-user", "User `NAME` at the SMTP server").FromEnv().In(email),
		flags.String("smtp-password-file", "`FILE` with that user's password; read again for each message").FromEnv().In(email),
	}
}

// stateDirFlag is the flag that NotifierStateDir reads.
var stateDirFlag = flags.String("state-dir", "`DIRECTORY` that keeps grouped repeats across restarts").
	DefaultText("~/.local/state/carillon").FromEnv()

// NotifierStateDir returns the directory that --state-dir names, or else fallback, or else the user's.
func NotifierStateDir(c *cli.Context, fallback string) (string, error) {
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

// Notifiers holds a notifier for each destination.
type Notifiers []member

type member struct {
	*notify.Notifier
	log     *slog.Logger
	isEmail bool
}

// NewNotifiers returns the notifiers that NotifierFlags describe, which may be none. Each is configured as base, with -email, -slack or
// -command appended to its consumer's name. base.Recipients applies only to email, and replaces --mail-to. base.StateDir is the
// default of --state-dir, and may be empty. Links lead to --console-url, or else to base.ConsoleURL, or else to server.
func NewNotifiers(c *cli.Context, api *client.Client, server connection.Settings, base notify.Config) (Notifiers, error) {
	list, err := destinations(c, base)
	if err != nil {
		return nil, err
	}
	for _, d := range list {
		if d.unreadable != nil {
			return nil, exit.Usagef(c, "--%s", d.unreadable)
		}
	}
	return newSet(c, api, server, base, list)
}

// checkNotifiers returns the number of notifiers that NewNotifiers would return for a base with Sharing, and any error that is not about a
// file.
func checkNotifiers(c *cli.Context, base notify.Config) (int, error) {
	list, err := destinations(c, base)
	if err == nil {
		_, err = newSet(c, nil, connection.Settings{}, base, list)
	}
	return len(list), err
}

func newSet(c *cli.Context, api *client.Client, server connection.Settings, base notify.Config, list []destination) (set Notifiers, err error) {
	if len(list) == 0 {
		return nil, nil
	}
	if base.Sharing == nil {
		if base.StateDir, err = NotifierStateDir(c, base.StateDir); err != nil {
			return nil, err
		}
	}
	if base.RepeatInterval = c.Duration("repeat-interval"); base.RepeatInterval <= 0 {
		return nil, exit.Usagef(c, "--repeat-interval must be positive, is %s", base.RepeatInterval)
	}
	address, _, _ := strings.Cut(server.Address(), ",")
	if address = strings.TrimRight(strings.TrimSpace(address), "/"); !strings.Contains(address, "://") {
		address = "http://" + address
	}
	base.ConsoleURL = cmp.Or(c.String("console-url"), base.ConsoleURL, address+"/console/")
	for _, d := range list {
		config := base
		config.Consumer, config.Destination = base.Consumer+"-"+d.name, d.to
		if d.name != emailName {
			config.Recipients = nil
		}
		n, err := notify.New(api, config)
		if err != nil {
			return nil, exit.Usagef(c, "--%s", err)
		}
		set = append(set, member{n, base.Logger, d.name == emailName})
	}
	return set, nil
}

// Run runs the notifiers until ctx ends or one of them fails. It returns at once if there are none.
func (s Notifiers) Run(ctx context.Context) error {
	running, ctx := errgroup.WithContext(ctx)
	for _, n := range s {
		running.Go(func() error { return panics.Catch(n.log, func() error { return n.Run(ctx) }) })
	}
	return running.Wait()
}

// Flush calls that method of all notifiers at once, so that a destination that hangs does not use up the time of the others.
func (s Notifiers) Flush(ctx context.Context, since time.Time) error {
	var running errgroup.Group
	for _, n := range s {
		running.Go(func() error { return n.Flush(ctx, since) })
	}
	return running.Wait()
}

// ReportRefusal reports forEmail by email, whose recipients may not be allowed to see everything, and full to the other destinations.
func (s Notifiers) ReportRefusal(full, forEmail notify.Refusal) {
	for _, n := range s {
		if n.isEmail {
			n.ReportRefusal(forEmail)
		} else {
			n.ReportRefusal(full)
		}
	}
}

// Err returns why the messages of one of the notifiers are waiting, or nil.
func (s Notifiers) Err() (err error) {
	for _, n := range s {
		err = cmp.Or(err, n.Err())
	}
	return err
}

// SendTest sends a sample message to every destination.
func (s Notifiers) SendTest(ctx context.Context) (err error) {
	for _, n := range s {
		err = errors.Join(err, n.SendTest(ctx))
	}
	return err
}
