package events

import (
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/notify"
)

const noDestination = "a destination is missing: give --mail-to, --slack-url or --notify-command"

// NotifyCommand declares the notify command.
func NotifyCommand(dial connection.Dialer) *cmd.Command {
	return &cmd.Command{
		Name: "notify", Usage: "Report failed and missed runs by email, to Slack or to a command",
		Description: "Each message has the job, the error, the end of the log and a link to the console. A job's repeats are grouped,\n" +
			"and its recovery is announced. Each destination has an event consumer, so an outage only delays messages.\n" +
			"See docs/guides/notifications.md.",
		Examples: `# Send email about the jobs of all tenants.
			carillon notify --all-tenants --smtp-addr localhost:25 --mail-to ops@example.com
			# Check that a command receives notifications.
			carillon notify --notify-command cat --test`,
		Sections: []cmd.Section{
			{Heading: cmd.Common, Names: "mail-to smtp-addr slack-url-file notify-command test"},
			{Heading: "selecting jobs:", Names: "tenant all-tenants queue job since"},
		},
		Flags: slices.Concat([]flags.Flag{
			flags.String("consumer", "`NAME` of the event consumers, to which -email, -slack or -command is appended").Default("notify"),
			tenantFlag, eventSinceFlag("Begin at"),
			flags.Bool("test", "Send a test message to each destination and exit"),
			flags.LogLevel, flags.LogFormat,
		}, jobFilterFlags, NotifierFlags(), connection.Flags(flags.ConnectionHeading)),
		UntilStopped: true, Action: cmd.Plain(func(c *cli.Context) error {
			logger, err := flags.NewLogger(c)
			if err != nil {
				return err
			}
			return following(c, dial, logger, func(ctx context.Context, c *cmd.Call) error {
				req, err := readRequest(c)
				if err != nil {
					return err
				}
				server, err := connection.Resolve(c.Context)
				if err != nil {
					return err
				}
				notifiers, err := NewNotifiers(c.Context, c.Client, server, notify.Config{
					Consumer: c.String("consumer"), Filter: req.GetFilter(), Start: req.GetStart(), Logger: logger,
				})
				switch {
				case err != nil:
					return err
				case len(notifiers) == 0:
					return c.Usagef(noDestination)
				case !c.Bool("test"):
					logger.Info("sending notifications", "filter", eventFilterText(req.GetFilter()))
					return notifiers.Run(ctx)
				}
				if err := notifiers.SendTest(ctx); err != nil {
					return err
				}
				return output.Linef(c.App.Writer, "Every destination accepted the test message.")
			})
		}),
	}
}
