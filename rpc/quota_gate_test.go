package rpc

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
)

// accepting is a backend that accepts and counts commands.
type accepting struct {
	quotaBackend
	commands int
}

func (b *accepting) Do(context.Context, uint32, *storagev1.Command) (result.Result, error) {
	b.commands++
	return result.Result{}, nil
}

func (b *accepting) TakeQuota(context.Context, time.Duration, uint32, string, rows.Usage) (string, func(bool)) {
	return "", func(bool) {}
}

func declaring(t *testing.T, quota v1.CallFacts_Quota) context.Context {
	return call.NewContext(t.Context(), &call.Call{Name: "New", Facts: &v1.CallFacts{Quota: quota}})
}

func TestACallCannotSendACommandThatItHasNotDeclared(t *testing.T) {
	b := &accepting{}
	g := newQuotaGate(quotaBackend{Proposer: b, Admitter: b}, func(uint32, string) string { return "" })
	trigger := &storagev1.Command{TriggerJob: &storagev1.TriggerJob{}}
	for _, c := range []struct {
		quota v1.CallFacts_Quota
		cmd   *storagev1.Command
		want  string
	}{
		{v1.CallFacts_QUOTA_NONE, &storagev1.Command{Signal: &storagev1.Signal{}}, "needs QUOTA_STORED_DATA"},
		{v1.CallFacts_QUOTA_NONE, &storagev1.Command{UpdateJob: &storagev1.UpdateJob{Fields: []string{"payload"}}}, "needs QUOTA_STORED_DATA"},
		{v1.CallFacts_QUOTA_RUNNING_WORK, trigger, "needs QUOTA_NEW_WORK"},
		{v1.CallFacts_QUOTA_NEW_WORK, trigger, "without calling TakeQuota"},
		{v1.CallFacts_QUOTA_NEW_WORK, &storagev1.Command{JournalWrites: &storagev1.JournalWrites{}}, "needs QUOTA_RUNNING_WORK"},
		{v1.CallFacts_QUOTA_NONE, &storagev1.Command{CancelExecution: &storagev1.CancelExecution{}}, "does not declare that it cancels"},
		{v1.CallFacts_QUOTA_NONE, &storagev1.Command{PutAudit: &storagev1.PutAudit{}}, "does not classify"},
	} {
		_, err := g.Do(declaring(t, c.quota), 1, c.cmd)
		if err == nil || !strings.Contains(err.Error(), c.want) || b.commands != 0 {
			t.Errorf("%s with %v: %v", c.quota, c.cmd, err)
		}
	}
	ctx := declaring(t, v1.CallFacts_QUOTA_NEW_WORK)
	g.TakeQuota(ctx, 0, 1, "acme", rows.Usage{})
	if _, err := g.Do(ctx, 1, trigger); err != nil || b.commands != 1 {
		t.Errorf("a trigger that has taken quota: %v", err)
	}
}

func TestAFullStorageRefusesAnUndelete(t *testing.T) {
	b := &accepting{}
	g := newQuotaGate(quotaBackend{Proposer: b, Admitter: b}, func(_ uint32, tenant string) string { return tenant + " is full" })
	cmd := &storagev1.Command{UndeleteJobs: &storagev1.UndeleteJobs{Items: []*storagev1.SavedJob{{Tenant: "acme"}}}}
	result, err := g.Do(declaring(t, v1.CallFacts_QUOTA_STORED_DATA), 1, cmd)
	if err != nil || result.Refusal == nil || result.Refusal.Message != "acme is full" || b.commands != 0 {
		t.Errorf("got %v and %v", result.Refusal, err)
	}
}
