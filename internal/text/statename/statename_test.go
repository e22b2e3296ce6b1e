package statename

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestFiltersAcceptEveryWordAndTheAPIName(t *testing.T) {
	for enum, want := range map[protoreflect.Enum]string{
		v1.JobState(0):       "active paused exhausted deleted",
		v1.ExecutionState(0): "waiting ready running retrying succeeded dead cancelled expired skipped blocked running",
		v1.StepState(0):      "pending running succeeded failed skipped cancelled",
		v1.DeadReason(0):     "failed poisoned restored",
		v1.Outcome(0):        "succeeded failed failed-final snoozed released lost cancelled late timed-out",
		v1.Verdict(0):        "fired late skipped coalesced queued waiting expired cancelled",
	} {
		var words []string
		for i, values := 1, enum.Descriptor().Values(); i < values.Len(); i++ {
			value := values.Get(i)
			word := Of(enum.Type().New(value.Number()))
			words = append(words, word)
			texts := []string{string(value.Name()), word, userinput.ShortName(value)}
			if value.Name() == "EXECUTION_STATE_RUNNING" { // its word selects leased executions, as in earlier releases
				texts = texts[:1]
			}
			for _, text := range texts {
				if parsed, _ := userinput.ParseEnum(text, enum.Descriptor()); parsed != value {
					t.Errorf("%q does not select %s", text, value.Name())
				}
			}
		}
		if got := strings.Join(words, " "); got != want {
			t.Errorf("%T has the words %q, want %q", enum, got, want)
		}
	}
}

func TestDerivedStatesNameTheMostSeriousCondition(t *testing.T) {
	started := timestamppb.Now()
	led := func(members ...*v1.Replica) *v1.Shard {
		return &v1.Shard{Id: 1, Leader: "a", Established: true, Members: members}
	}
	alarm := func(name string, shard uint32) []*v1.Alarm {
		return []*v1.Alarm{{Name: "disk"}, {Name: name, Shard: &shard}}
	}
	for i, c := range []struct{ got, want string }{
		{Of(v1.Outcome_OUTCOME_UNSPECIFIED), "running"},
		{Of(v1.JobState(99)), "99"},
		{Node(&v1.Node{State: v1.StoreState_STORE_STATE_UP, StartTime: started}), "up"},
		{Node(&v1.Node{State: v1.StoreState_STORE_STATE_UP, Unreachable: true}), "unreachable"},
		{Node(&v1.Node{State: v1.StoreState_STORE_STATE_DRAINING, Unreachable: true}), "draining,unreachable"},
		{Node(&v1.Node{State: v1.StoreState_STORE_STATE_GONE, Unreachable: true}), "gone"},
		{Node(&v1.Node{StartTime: started}), ""},
		{Replica(&v1.Replica{Learner: true}), "unreachable"},
		{Replica(&v1.Replica{Active: true, Learner: true, Standby: true}), "standby"},
		{Replica(&v1.Replica{Active: true, Learner: true, Standby: true, Snapshot: true}), "standby,snapshot"},
		{Shard(&v1.Shard{Leader: "a", Established: true, Members: []*v1.Replica{{Active: true, Standby: true, Lag: NotableLag}}}, nil), Healthy},
		{Shard(&v1.Shard{Leader: "a", Established: true, Members: []*v1.Replica{{Standby: true}}}, nil), "standby-unreachable"},
		{Regions(&v1.Regions{Home: "eu", Epoch: 1}), "home eu, epoch 1; no standby"},
		{Regions(&v1.Regions{Home: "eu", Standby: "us", Epoch: 2, Shards: 4}), "home eu, epoch 2; standby us, 0/4 shards"},
		{Replica(&v1.Replica{Active: true, Learner: true, Snapshot: true}), "snapshot"},
		{Shard(&v1.Shard{Id: 1}, alarm("verify", 1)), "no-leader"},
		{Shard(led(&v1.Replica{}), alarm("verify", 1)), "failed-verification"},
		{Shard(led(&v1.Replica{Active: true, Learner: true}, &v1.Replica{}), nil), "replica-unreachable"},
		{Shard(led(&v1.Replica{Active: true, Lag: NotableLag}), nil), "replica-behind"},
		{Shard(&v1.Shard{Leader: "a", Degraded: true}, nil), "leader-starting"},
		{Shard(&v1.Shard{Leader: "a", Established: true, Degraded: true}, nil), "degraded"},
		{Shard(led(), alarm("stall", 1)), "alarm:stall"},
		{Shard(led(&v1.Replica{Active: true, Lag: NotableLag - 1}), alarm("verify", 2)), "healthy"},
	} {
		if c.got != c.want {
			t.Errorf("case %d is %q, want %q", i, c.got, c.want)
		}
	}
}
