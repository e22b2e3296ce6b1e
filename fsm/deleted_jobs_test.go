package fsm

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// deleteWithoutHints is a delete whose leader looked for executions before any was claimed.
func deleteWithoutHints(id string) *storagev1.Command {
	return &storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: "t", JobId: id}}
}

func withLargePayload(c *storagev1.CreateJob) {
	c.Template.Payload = make([]byte, bound.InlinePayloadBytes+1)
}

func (r restoredShard) expectRows(kind byte, want int) {
	r.t.Helper()
	if rows, _ := rows.Page(r.s, []byte{kind}, []byte{kind + 1}, bound.MaxBatch); len(rows) != want {
		r.t.Errorf("there are %d rows of kind %c, want %d", len(rows), kind, want)
	}
}

func TestHeartbeatStopsALeaseThatADeleteMissed(t *testing.T) {
	for name, remove := range map[string]*storagev1.Command{
		"job": deleteWithoutHints("a"), "tenant": {PutTenant: &storagev1.TenantSettings{Name: "t", Version: 1, Deleting: true}},
	} {
		r := newRestorable(t, 1, 0)
		r.createJob("a", everyMinute(), nil)
		e := r.fireAfter(bound.MinuteMS, 1)[0]
		r.must(remove)
		beat := &storagev1.Heartbeats{Items: []*storagev1.Heartbeat{{ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing}}}
		if !r.must(&storagev1.Command{Heartbeats: beat}).Items[0].CancelRequested {
			t.Errorf("the worker of a deleted %s was not told to stop", name)
		}
	}
}

func TestLeaseThatADeleteMissedLeavesNoDeadLetter(t *testing.T) {
	r := newRestorable(t, 1, 0)
	r.createJob("failed", everyMinute(), withLargePayload)
	r.createJob("lost", everyMinute(), withLargePayload)
	leases := r.fireAfter(bound.MinuteMS, 2)
	r.must(deleteWithoutHints("failed"))
	r.must(deleteWithoutHints("lost"))
	r.report(leases[0], "final", 0)
	r.fireAfter(bound.HourMS, 0)
	r.expectRows(keys.KindLeased, 0)
	r.expectRows(keys.KindDead, 0)
}

func TestDeleteRemovesPayloadsAtOnce(t *testing.T) {
	for _, byFilter := range []bool{false, true} {
		r := newRestorable(t, 1, 0)
		r.createJob("finished", &storagev1.Schedule{DelayMs: 1}, withLargePayload)
		r.report(r.fireAfter(1, 1)[0], "succeeded", 0)
		r.createJob("ready", &storagev1.Schedule{DelayMs: 1}, withLargePayload)
		r.createJob("waiting", &storagev1.Schedule{DelayMs: bound.HourMS}, withLargePayload)
		r.createJob("recurring", everyMinute(), withLargePayload)
		r.fireAfter(bound.MinuteMS, 0)
		r.expectRows(keys.KindBlob, 4)
		if byFilter {
			r.runTask(deleteKind, &storagev1.Filter{Tenant: "t"})
		} else {
			for _, id := range []string{"finished", "ready", "waiting", "recurring"} {
				r.must(deleteWithoutHints(id))
			}
		}
		r.expectRows(keys.KindBlob, 0)
	}
}

func TestPayloadOfADeletedJobGoesWithItsLastDeadLetter(t *testing.T) {
	r := newRestorable(t, 1, 0)
	r.createJob("a", everyMinute(), withLargePayload)
	var ids []string
	for range 3 {
		e := r.fireAfter(bound.MinuteMS, 1)[0]
		ids = append(ids, keys.ExecutionID(e))
		r.report(e, "final", 0)
	}
	r.must(deleteWithoutHints("a"))
	for _, i := range []int{2, 0, 1} {
		r.expectRows(keys.KindBlob, 1)
		r.must(&storagev1.Command{PurgeDead: &storagev1.PurgeDead{ExecutionIds: ids[i : i+1]}})
	}
	r.expectRows(keys.KindBlob, 0)
}
