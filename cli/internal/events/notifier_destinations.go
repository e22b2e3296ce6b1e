package events

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
	"github.com/carillon-scheduler/carillon/notify"
)

const (
	emailName       = "email"
	maxURLFileBytes = 16 << 10
)

// destination is one whose flags are valid.
type destination struct {
	name string
	to   notify.Destination
	// unreadable, if set, is why a file that it needs is unusable, and so is to. It begins with the flag's name.
	unreadable error
}

// destinations returns those that the flags name.
func destinations(c *cli.Context, base notify.Config) (list []destination, err error) {
	switch hasRecipients := c.IsSet("mail-to") || base.Recipients != nil; {
	case c.IsSet("mail-to") && !c.IsSet("smtp-addr"):
		return nil, exit.Usagef(c, "--mail-to needs --smtp-addr")
	case c.IsSet("smtp-addr") && !hasRecipients:
		return nil, exit.Usagef(c, "--smtp-addr needs --mail-to")
	case c.IsSet("smtp-addr"):
		email, err := newEmail(c, base.Logger)
		if err != nil {
			return nil, exit.Usagef(c, "--%s", err)
		}
		list = append(list, email)
	}
	switch file := c.String("slack-url-file"); {
	case file != "" && c.IsSet("slack-url"):
		return nil, exit.Usagef(c, "--slack-url-file and --slack-url cannot be combined")
	case strings.Contains(file, "://"):
		return nil, exit.Usagef(c, "--slack-url-file takes the name of a file; put the URL in a file")
	case file != "":
		d := destination{name: "slack"}
		if d.to, d.unreadable = slackFile(file).open(); connection.IsRegularFile(file) { // a pipe can be read only once
			d.to = slackFile(file)
		}
		list = append(list, d)
	case c.IsSet("slack-url"):
		slack, err := notify.NewSlack(c.String("slack-url"))
		if err != nil {
			return nil, exit.Usagef(c, "--%s", err)
		}
		list = append(list, destination{name: "slack", to: slack})
	}
	if c.IsSet("notify-command") {
		list = append(list, destination{name: "command", to: &notify.Command{Line: c.String("notify-command"), Output: c.App.ErrWriter}})
	}
	return list, nil
}

func newEmail(c *cli.Context, logger *slog.Logger) (d destination, err error) {
	d.name = emailName
	config := notify.EmailConfig{
		Addr: c.String("smtp-addr"), Security: notify.Security(c.String("smtp-tls")), Username: c.String("smtp-user"),
		PasswordFile: c.String("smtp-password-file"), From: c.String("mail-from"), To: MailTo(c), Logger: logger,
	}
	if c.IsSet("smtp-ca") {
		text, err := certs.ReadFile(c.String("smtp-ca"))
		if err == nil {
			config.RootCAs, err = certs.ParsePool(text)
		}
		if err != nil {
			d.unreadable = fmt.Errorf("smtp-ca: %w", err)
		}
	}
	// NewEmail begins its errors with the setting's name, and reads the password last.
	if d.to, err = notify.NewEmail(config); err != nil && strings.HasPrefix(err.Error(), "smtp-password-file:") {
		d.unreadable, err = cmp.Or(d.unreadable, err), nil
	}
	return d, err
}

// slackFile is a Slack destination whose URL is in the file with this name.
type slackFile string

func (f slackFile) open() (*notify.Slack, error) {
	content, err := usertext.ReadFile(string(f), maxURLFileBytes)
	if err != nil {
		return nil, fmt.Errorf("slack-url-file: %w", err)
	}
	slack, err := notify.NewSlack(strings.TrimSpace(string(content)))
	if err != nil {
		return nil, fmt.Errorf("slack-url-file: %s must hold only a URL that begins with https:// or http://", f)
	}
	return slack, nil
}

// Send implements notify.Destination.
func (f slackFile) Send(ctx context.Context, m *notify.Message) error {
	slack, err := f.open()
	if err != nil {
		return err
	}
	return slack.Send(ctx, m)
}
