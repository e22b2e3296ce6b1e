// Package selection declares the flags with which commands select executions, and translates them into requests. Every such command uses
// it, so that a filter means the same in all of them. It also has the flags and output of bulk tasks. It keeps no state.
package selection

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var filters = []flags.Flag{
	flags.String("task", "Select the task with this `NAME`, as shown by 'carillon tasks list'").Sets("where.task"),
	flags.String("queue", "Select executions in this `QUEUE`").Sets("where.queue"),
	flags.String("job", "Select executions of the job with this `ID`").Sets("where.job_id"),
	flags.String("state", "Select this `STATE`: waiting, blocked, ready, running (leased, or a workflow run), retrying, succeeded, dead, "+
		"cancelled, expired or skipped").Sets("where.state"),
	flags.Bool("failing", "Select dead letters, and unfinished executions whose last attempt failed"),
	flags.String("group", "Select the failure group with this `ID`, as shown by 'carillon executions groups'").
		Sets("where.group"),
	flags.String("error-contains", "Select executions whose error contains `TEXT` (case-sensitive)").
		Sets("where.error_contains"),
	flags.PastTime("since", "Select executions that finished from this `TIME` on: a duration ago such as 1h, or an instant. With --state, "+
		"--failing or --group, the time of an unfinished one is the end of its last attempt, or else when it was due").
		Sets("where.since"),
	flags.PastTime("before", "Select executions before this `TIME`, as for --since").
		Sets("where.before"),
	flags.Labels("Select by this label of the job: `KEY=VALUE`, or KEY for any value; repeatable").Sets("where.label"),
	flags.String("prefix", "Select by this `PREFIX` of the job's ID").Sets("where.id_prefix"),
	flags.String("handler", "Select executions whose header 'handler' has this `NAME`").Sets("where.handler"),
	flags.String("kind", "Select this `KIND`: schedule, trigger, backfill or step; finished steps are listed only with step").
		Sets("where.kind"),
	flags.String("sequence-key", "Select executions with this sequence `KEY`").Sets("where.sequence_key"),
	flags.Bool("suspended", "Select executions that sleep or wait for a signal or child, which --state retrying leaves out").
		Sets("where.suspended"),
	flags.String("dead-reason", "Select dead letters by `REASON`: failed, poisoned (too many consecutive lost leases), or restored "+
		"(from a backup)").Sets("where.dead_reason"),
}

// Flags returns the filters, followed by a command's own flags.
func Flags(own ...flags.Flag) []flags.Flag { return slices.Concat(filters, own) }

// DeadLetterFlags is Flags for the dead-letters commands, in which --dead-reason is also called --reason.
func DeadLetterFlags(own ...flags.Flag) []flags.Flag {
	all := Flags(own...)
	i := slices.IndexFunc(all, func(f flags.Flag) bool { return f.Name == "dead-reason" })
	all[i] = all[i].Alias("dead-reason")
	all[i].Name = "reason"
	return all
}

// DeadLetterSections is Sections for DeadLetterFlags.
func DeadLetterSections(common string, further ...cmd.Section) []cmd.Section {
	sections := Sections(common, further...)
	last := &sections[len(sections)-1]
	last.Names = strings.Replace(last.Names, "dead-reason", "reason", 1)
	return sections
}

// Sections groups a command's flags in its help. The named flags come first, and the other filters after any further sections.
func Sections(common string, further ...cmd.Section) []cmd.Section {
	var rest []string
	for _, f := range filters {
		if !slices.Contains(strings.Fields(common), f.Name) {
			rest = append(rest, f.Name)
		}
	}
	first, last := cmd.Section{Heading: cmd.Common, Names: common}, cmd.Section{Heading: "more filters:", Names: strings.Join(rest, " ")}
	return slices.Concat([]cmd.Section{first}, further, []cmd.Section{last})
}

// IsSet reports whether any filter is given. --failing=false narrows nothing, so it does not count.
func IsSet(c *cmd.Call) bool {
	return c.Bool("failing") || slices.ContainsFunc(filters, func(f flags.Flag) bool { return f.Name != "failing" && c.IsSet(f.Name) })
}

// Read returns the filter that the flags describe.
func Read(c *cmd.Call) (*v1.ExecutionFilter, error) { return read(c, "dead-reason") }

func read(c *cmd.Call, reasonFlag string) (*v1.ExecutionFilter, error) {
	state, errState := flags.ReadEnum[v1.ExecutionState](c.Context, "state")
	kind, errKind := flags.ReadEnum[v1.ExecutionKind](c.Context, "kind")
	reason, errReason := flags.ReadEnum[v1.DeadReason](c.Context, reasonFlag)
	since, errSince := flags.ReadPastTime(c.Context, "since")
	before, errBefore := flags.ReadPastTime(c.Context, "before")
	if err := cmp.Or(errState, errKind, errReason, errSince, errBefore); err != nil {
		return nil, err
	}
	f := &v1.ExecutionFilter{
		Tenant: c.Tenant, Queue: c.String("queue"), JobId: c.String("job"), IdPrefix: c.String("prefix"), Task: c.String("task"),
		Handler: c.String("handler"), Label: c.StringSlice("label"), Kind: kind, Failing: c.Bool("failing"), DeadReason: reason,
		ErrorContains: c.String("error-contains"), Group: c.String("group"), SequenceKey: c.String("sequence-key"),
		Since: since, Before: before,
	}
	switch {
	case strings.EqualFold(c.String("state"), "running"):
		f.State = []v1.ExecutionState{v1.ExecutionState_EXECUTION_STATE_LEASED, v1.ExecutionState_EXECUTION_STATE_RUNNING}
	case state != v1.ExecutionState_EXECUTION_STATE_UNSPECIFIED:
		f.State = []v1.ExecutionState{state}
	}
	if c.IsSet("suspended") || state == v1.ExecutionState_EXECUTION_STATE_RETRYING {
		f.Suspended = new(c.Bool("suspended"))
	}
	return f, nil
}

// ReadDead is Read for a command that applies only to dead letters.
func ReadDead(c *cmd.Call) (*v1.ExecutionFilter, error) {
	f, err := read(c, "reason")
	switch {
	case err != nil:
		return nil, err
	case len(f.State) > 0 && !IsOnlyDead(f):
		return nil, c.Usagef("--state %s selects no dead letters; use 'carillon executions' for the other states", c.String("state"))
	}
	f.State, f.Failing = []v1.ExecutionState{v1.ExecutionState_EXECUTION_STATE_DEAD}, false
	return f, nil
}

// IsEmpty reports whether f selects its whole tenant.
func IsEmpty(f *v1.ExecutionFilter) bool {
	return proto.Equal(f, &v1.ExecutionFilter{Tenant: f.Tenant})
}

// HasOnlyStates reports whether f selects all executions of its tenant that are in its states.
func HasOnlyStates(f *v1.ExecutionFilter) bool {
	return proto.Equal(f, &v1.ExecutionFilter{Tenant: f.Tenant, State: f.State})
}

// IsOnlyDead reports whether DEAD is the filter's only state.
func IsOnlyDead(f *v1.ExecutionFilter) bool {
	return len(f.State) == 1 && f.State[0] == v1.ExecutionState_EXECUTION_STATE_DEAD
}

// IsBulk reports whether a command that changes executions was given filters or --all instead of IDs. Exactly one of them is required, so
// that selecting everything takes an explicit --all.
func IsBulk(c *cmd.Call) (bool, error) {
	isFiltered := c.Bool("all") || IsSet(c)
	switch {
	case c.Args().Present() && isFiltered:
		return false, c.Usagef("an ID and filters cannot be used together")
	case !c.Args().Present() && !isFiltered:
		return false, c.Usagef("ID is missing; give one, or select many with a filter such as --task or --queue, or with --all")
	}
	return isFiltered, nil
}
