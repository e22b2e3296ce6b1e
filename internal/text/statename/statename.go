// Package statename has the word that people see for each state, so that the command line and the console agree.
//
// A word is in lower case with dashes, as a flag takes it. It is the API's own name wherever possible, because users also meet that
// name in JSON, events and metrics. All functions are safe for concurrent use.
package statename

import (
	"slices"
	"strconv"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// These are the words that callers treat specially.
const (
	Unreachable        = "unreachable"
	Standby            = "standby"
	Healthy            = "healthy"
	NoLeader           = "no-leader"
	FailedVerification = "failed-verification"
)

// NotableLag is the number of log entries from which a replica counts as behind. A busy shard's leader is always a few ahead.
const NotableLag = 1000

// Of returns the word for a value of any API enum, such as "timed-out" for OUTCOME_TIMED_OUT. [userinput.ParseEnum] accepts it. An
// attempt without an outcome is running, and a value from a newer server is shown as its number.
//
// A leased execution and a workflow run are both running. As a filter, that word keeps selecting the first.
func Of(e protoreflect.Enum) string {
	if e == v1.ExecutionState_EXECUTION_STATE_LEASED || e == v1.Outcome_OUTCOME_UNSPECIFIED {
		return "running"
	}
	if value := e.Descriptor().Values().ByNumber(e.Number()); value != nil {
		return userinput.ShortName(value)
	}
	return strconv.Itoa(int(e.Number()))
}

// Node returns the state of a node. It is empty if the node responded but the control plane, which stores the state, did not.
func Node(n *v1.Node) string {
	isUnreachable := n.Unreachable || n.SilentSince != nil
	switch {
	case isUnreachable && n.State == v1.StoreState_STORE_STATE_DRAINING:
		return Of(n.State) + "," + Unreachable
	case isUnreachable && n.State != v1.StoreState_STORE_STATE_GONE:
		return Unreachable
	case n.State == v1.StoreState_STORE_STATE_UNSPECIFIED:
		return ""
	}
	return Of(n.State)
}

// Replica returns the state of a replica. It is empty for a voter that follows the leader's log.
func Replica(r *v1.Replica) string {
	switch {
	case r.Standby && !r.Active:
		return Standby + "," + Unreachable
	case r.Standby && r.Snapshot:
		return Standby + ",snapshot"
	case r.Standby:
		return Standby
	case !r.Active:
		return Unreachable
	case r.Snapshot:
		return "snapshot"
	case r.Learner:
		return "learner"
	}
	return ""
}

// Shard returns the most serious condition of a shard, given the alarms of the whole cluster.
func Shard(s *v1.Shard, alarms []*v1.Alarm) string {
	var own []string
	for _, a := range alarms {
		if a.Shard != nil && *a.Shard == s.Id {
			own = append(own, a.Name)
		}
	}
	// A standby is expected to trail the leader, and the shard does not depend on it.
	home := slices.DeleteFunc(slices.Clone(s.Members), (*v1.Replica).GetStandby)
	switch {
	case s.Leader == "":
		return NoLeader
	case slices.Contains(own, "verify"):
		return FailedVerification
	case slices.ContainsFunc(home, func(r *v1.Replica) bool { return !r.Active }):
		return "replica-unreachable"
	case slices.ContainsFunc(home, func(r *v1.Replica) bool { return Replica(r) != "" || r.Lag >= NotableLag }):
		return "replica-behind"
	case !s.Established:
		return "leader-starting"
	case s.Degraded:
		return "degraded"
	case len(own) > 0:
		return "alarm:" + own[0]
	case slices.ContainsFunc(s.Members, func(r *v1.Replica) bool { return r.Standby && !r.Active }):
		return "standby-unreachable"
	}
	return Healthy
}
