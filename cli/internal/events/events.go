// Package events implements the events and notify commands, and the flags of notifications. Package cli mounts it. The commands wait for
// the consumers that they run.
package events

import (
	"os"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Command declares the events command.
func Command(dial connection.Dialer) *cmd.Command {
	return &cmd.Command{
		Name: "events", Usage: "Read, follow and relay the state changes of jobs and executions",
		Description: "Events of one job are in order; events of different jobs may not be. See docs/guides/events.md.",
		Examples: `# Watch what happens to the default tenant's jobs.
			carillon events tail`,
		Subcommands: []*cmd.Command{
			{
				Name: "list", Usage: "List events, beginning with the oldest that is kept",
				Examples: `# Show what happened to one job.
					carillon events list --job nightly-report
					# Show the dead letters and missed runs of the last hour, in all tenants.
					carillon events list --all-tenants --type dead,skipped,expired --since 1h`,
				Flags:  append(eventFilterFlags, eventSinceFlag("Begin at"), cursorFlag, flags.Limit),
				Action: cmd.Remote(listEvents),
			},
			eventsTailCommand(dial),
			eventsRelayCommand(dial),
			consumersCommand(),
		},
	}
}

// jobFilterFlags are the flags of eventFilterFlags that select jobs.
var jobFilterFlags = []flags.Flag{
	flags.Bool("all-tenants", "Select the events of every tenant that you may read, instead of only --tenant"),
	flags.String("queue", "Select only events of this `QUEUE`"),
	flags.String("job", "Select only events of the job with this `ID`"),
}

// eventFilterFlags are the flags that eventFilter reads, except --tenant.
var eventFilterFlags = slices.Clip(append(jobFilterFlags,
	flags.Strings("type", "Select only events of these `TYPES`, such as dead,skipped; repeatable. "+
		"dead includes poisoned, which is also a dead letter"),
))

// tenantFlag is --tenant for the commands that have none of the common flags.
var tenantFlag = flags.String("tenant", "Select only events of this `TENANT`").Default(connection.DefaultTenant).FromEnv()

// eventSinceFlag returns --since, whose help begins with verb.
func eventSinceFlag(verb string) flags.Flag {
	return flags.PastTime("since", verb+" this `TIME`, or a duration ago such as 1h")
}

var cursorFlag = flags.String("cursor", "Continue from this `CURSOR`, which an earlier 'events list' printed")

// eventFilter reads the filter flags.
func eventFilter(c *cmd.Call) (*carillonv1.EventFilter, error) {
	filter := &carillonv1.EventFilter{Tenant: c.Tenant, Queue: c.String("queue"), JobId: c.String("job")}
	if c.Bool("all-tenants") {
		if tenantOnCommandLine(c) {
			return nil, c.Usagef("--all-tenants and --tenant cannot be combined")
		}
		filter.Tenant = ""
	}
	types := carillonv1.EventType(0).Descriptor()
	for _, names := range c.StringSlice("type") {
		for name := range strings.SplitSeq(names, ",") {
			name = strings.TrimSpace(name)
			value, ok := userinput.ParseEnum(name, types)
			if !ok {
				return nil, c.Usagef("--type: unknown type %q; valid types are %s", name, userinput.ShortNames(types))
			}
			t := carillonv1.EventType(value.Number())
			if filter.Types = append(filter.Types, t); t == carillonv1.EventType_EVENT_TYPE_DEAD {
				filter.Types = append(filter.Types, carillonv1.EventType_EVENT_TYPE_POISONED)
			}
		}
	}
	slices.Sort(filter.Types)
	filter.Types = slices.Compact(filter.Types)
	return filter, nil
}

// tenantOnCommandLine reports whether --tenant was given with another value than its environment variable has.
func tenantOnCommandLine(c *cmd.Call) bool {
	return c.IsSet("tenant") && c.String("tenant") != os.Getenv(flags.Variable("tenant"))
}

// eventStart reads whichever of --since, --oldest, --now and --cursor the command has, and checks that at most one is given. It
// returns nil if there is none, or if it is --cursor.
func eventStart(c *cmd.Call) (*carillonv1.EventStart, error) {
	given := slices.DeleteFunc([]string{"since", "oldest", "now", "cursor"}, func(name string) bool {
		return !c.IsSet(name) || (name == "oldest" || name == "now") && !c.Bool(name)
	})
	switch {
	case len(given) > 1:
		return nil, c.Usagef("--%s and --%s cannot be combined", given[0], given[1])
	case len(given) == 0 || given[0] == "cursor":
		return nil, nil
	}
	since, err := flags.ReadPastTime(c.Context, "since")
	return &carillonv1.EventStart{Oldest: c.Bool("oldest"), Time: since}, err
}

// readRequest returns the request that the filter and start flags describe.
func readRequest(c *cmd.Call) (req *carillonv1.ReadEventsRequest, err error) {
	req = &carillonv1.ReadEventsRequest{Cursor: c.String("cursor")}
	if req.Filter, err = eventFilter(c); err != nil {
		return nil, err
	}
	req.Start, err = eventStart(c)
	return req, err
}
