package fsm

import (
	"bytes"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func updateOfTemplate(t *storagev1.Template, fields ...string) *storagev1.Command {
	return &storagev1.Command{UpdateJob: &storagev1.UpdateJob{Tenant: "t", JobId: "j", Fields: fields, Template: t}}
}

// shardWithDueJob returns a shard with a metered tenant and its one-shot job, which is ready in queue a.
func shardWithDueJob(t *testing.T, level uint32) *auditShard {
	s := newAuditShard(t, level)
	s.do(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "t", Version: 1, Quota: &storagev1.Quota{MaxStoredBytes: 1 << 30}}})
	s.do(&storagev1.Command{CountUsage: &storagev1.CountUsage{Items: []*storagev1.UsageBefore{{Tenant: "t", Era: 1}}}})
	s.do(&storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{{
		Tenant: "t", JobId: "j", Hash: []byte("h"), Schedule: &storagev1.Schedule{AtMs: s.nowMS},
		Template: &storagev1.Template{Queue: "a", Payload: make([]byte, 2000), StartDeadlineMs: bound.HourMS},
	}}}})
	s.do(&storagev1.Command{Advance: &storagev1.Advance{}})
	if s.m.Meta().Ready != 1 {
		t.Fatalf("%d executions are ready", s.m.Meta().Ready)
	}
	return s
}

// The dispatcher applies an entry's additions and then its removals. The result must be the ready rows.
func TestEffectsFollowAChangedReadyExecution(t *testing.T) {
	to := func(queue string) *storagev1.Command {
		return updateOfTemplate(&storagev1.Template{Queue: queue}, "queue")
	}
	for name, commands := range map[string][]*storagev1.Command{
		"same stream":    {updateOfTemplate(&storagev1.Template{Payload: make([]byte, 5000)}, "payload")},
		"new priority":   {updateOfTemplate(&storagev1.Template{Priority: 9, Payload: []byte("small")}, "priority", "payload")},
		"two moves":      {to("b"), to("c")},
		"there and back": {to("b"), to("a")},
		"three moves":    {to("b"), to("a"), to("b")},
	} {
		t.Run(name, func(t *testing.T) {
			s := shardWithDueJob(t, bound.MaxLevel)
			rows := func() (keys [][]byte) {
				query.ScanReady(s.rows, nil, nil, func(ref result.ReadyRef) bool { keys = append(keys, ref.Key); return true })
				return keys
			}
			known := rows()
			results, effects := s.m.Apply(s.rows, s.index+1, &storagev1.Entry{Term: 1, StampMs: s.nowMS, Commands: commands})
			checkInvariants(t, s.rows)
			for _, res := range results {
				if res.Refusal != nil {
					t.Fatal(res.Refusal)
				}
			}
			for _, ref := range effects.Ready {
				known = append(known, ref.Key)
			}
			for _, key := range effects.Unready {
				known = slices.DeleteFunc(known, func(k []byte) bool { return bytes.Equal(k, key) })
			}
			if !slices.EqualFunc(known, rows(), bytes.Equal) || len(effects.Ready) != len(effects.Unready) {
				t.Errorf("the dispatcher knows %q, the rows are %q", known, rows())
			}
		})
	}
}

func TestTheStartDeadlineFollowsAChangedExecution(t *testing.T) {
	s := shardWithDueJob(t, bound.MaxLevel)
	s.do(updateOfTemplate(&storagev1.Template{Queue: "b", StartDeadlineMs: 2 * bound.HourMS}, "queue", "start_deadline"))
	for _, want := range []uint64{1, 0} {
		s.nowMS += bound.HourMS
		if s.do(&storagev1.Command{Advance: &storagev1.Advance{}}); s.m.Meta().Ready != want {
			t.Errorf("%d executions are ready, want %d", s.m.Meta().Ready, want)
		}
	}
}

func TestLevel1DoesNotChangeADueExecution(t *testing.T) {
	s := shardWithDueJob(t, 1)
	if r := s.do(updateOfTemplate(&storagev1.Template{Queue: "b"}, "queue")).Refusal; r == nil || r.Message != spec.FiredRefusal(1).Message {
		t.Errorf("got %v", r)
	}
	if r := s.do(updateOfTemplate(nil, "strict_overlap")).Refusal; r == nil || r.Message != `unknown field "strict_overlap"` {
		t.Errorf("got %v", r)
	}
}
