package cli

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/internal/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var eventsExamples = map[string]string{
	"carillon events": `# Watch what happens to the default tenant's jobs.
		carillon events tail`,
	"carillon events list": `# Show what happened to one job.
		carillon events list --job nightly-report
		# Show the dead letters and missed runs of the last hour, in all tenants.
		carillon events list --all-tenants --type dead,skipped,expired --since 1h`,
	"carillon events tail": `# Watch one queue.
		carillon events tail --queue mail
		# Archive all events as JSON lines, and continue where the last run stopped.
		carillon events tail --consumer archive --all-tenants -o json >> events.jsonl`,
	"carillon events relay": `# Notify a service of dead letters and missed runs.
		carillon events relay --consumer alerts --all-tenants --type dead,skipped,expired \
		--url https://ops.example/hooks/carillon --secret-file alerts.secret`,
	"carillon events consumers": `# See how far behind each consumer is.
		carillon events consumers list`,
	"carillon events consumers list": `# See how far behind each consumer is.
		carillon events consumers list`,
	"carillon events consumers get": `# Show a consumer with its checkpoint.
		carillon events consumers get alerts -o json`,
	"carillon events consumers create": `# Mark the present as the starting point of a program that is deployed later.
		carillon events consumers create billing --queue invoices --type succeeded`,
	"carillon events consumers reset": `# Replay the last two hours.
		carillon events consumers reset alerts --since 2h
		# Skip everything that has not been delivered yet.
		carillon events consumers reset alerts --now`,
	"carillon events consumers delete": `# Delete a consumer that is no longer used.
		carillon events consumers delete alerts`,
}

func (p *program) eventsCommands() []*cli.Command {
	return []*cli.Command{{
		Name: "events", Usage: "Read, follow and relay the state changes of jobs and executions",
		Description: "Events of one job are in order; events of different jobs may not be. See docs/guides/events.md.",
		Subcommands: []*cli.Command{
			p.clientCommand(cli.Command{
				Name: "list", Usage: "List events, beginning with the oldest that is kept",
				Flags: append(eventFilterFlags(), eventSinceFlag("Begin at"), cursorFlag(), limitFlag()),
			}, p.listEvents),
			p.eventsTailCommand(),
			p.eventsRelayCommand(),
			p.consumersCommand(),
		},
	}}
}

const eventTypePrefix = "EVENT_TYPE_"

// eventFilterFlags returns the flags that eventFilter reads, except --tenant.
func eventFilterFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "all-tenants", Usage: "Select the events of every tenant that you may read, instead of only --tenant"},
		&cli.StringFlag{Name: "queue", Usage: "Select only events of this `QUEUE`"},
		&cli.StringFlag{Name: "job", Usage: "Select only events of the job with this `ID`"},
		&cli.StringSliceFlag{
			Name: "type", Usage: "Select only events of these `TYPES`, such as dead,skipped; repeatable. " +
				"dead includes poisoned, which is also a dead letter",
		},
	}
}

// eventSinceFlag returns --since, whose help begins with verb.
func eventSinceFlag(verb string) cli.Flag {
	return &cli.GenericFlag{Name: "since", Usage: verb + " this `TIME`, or a duration ago such as 1h", Value: &pastTime{}}
}

func cursorFlag() cli.Flag {
	return &cli.StringFlag{Name: "cursor", Usage: "Continue from this `CURSOR`, which an earlier 'events list' printed"}
}

// eventFilter reads the filter flags.
func eventFilter(c *call) (*carillonv1.EventFilter, error) {
	filter := &carillonv1.EventFilter{Tenant: c.tenant, Queue: c.String("queue"), JobId: c.String("job")}
	if c.Bool("all-tenants") {
		if tenantOnCommandLine(c) {
			return nil, usage(c.Context, "--all-tenants and --tenant cannot be combined")
		}
		filter.Tenant = ""
	}
	for _, names := range c.StringSlice("type") {
		for name := range strings.SplitSeq(names, ",") {
			t, err := parseEventType(strings.TrimSpace(name))
			if err != nil {
				return nil, usage(c.Context, "--type: %s", err)
			}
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
func tenantOnCommandLine(c *call) bool {
	return c.IsSet("tenant") && c.String("tenant") != os.Getenv(variableOf("tenant"))
}

func parseEventType(text string) (carillonv1.EventType, error) {
	var known []string
	for _, number := range slices.Sorted(maps.Keys(carillonv1.EventType_name))[1:] {
		t := carillonv1.EventType(number)
		if userinput.NamesEnumValue(text, eventTypePrefix, t.String()) {
			return t, nil
		}
		known = append(known, enum(t, eventTypePrefix))
	}
	return 0, fmt.Errorf("unknown type %q; valid types are %s", text, strings.Join(known, ", "))
}

// eventStart reads whichever of --since, --oldest, --now and --cursor the command has, and checks that at most one is given. It
// returns nil if there is none, or if it is --cursor.
func eventStart(c *call) (*carillonv1.EventStart, error) {
	given := slices.DeleteFunc([]string{"since", "oldest", "now", "cursor"}, func(name string) bool {
		return !c.IsSet(name) || (name == "oldest" || name == "now") && !c.Bool(name)
	})
	switch {
	case len(given) > 1:
		return nil, usage(c.Context, "--%s and --%s cannot be combined", given[0], given[1])
	case len(given) == 0 || given[0] == "cursor":
		return nil, nil
	}
	since, err := pastTimeFlag(c, "since")
	return &carillonv1.EventStart{Oldest: c.Bool("oldest"), Time: since}, err
}

// readRequest returns the request that the filter and start flags describe.
func readRequest(c *call) (req *carillonv1.ReadEventsRequest, err error) {
	req = &carillonv1.ReadEventsRequest{Cursor: c.String("cursor")}
	if req.Filter, err = eventFilter(c); err != nil {
		return nil, err
	}
	req.Start, err = eventStart(c)
	return req, err
}
