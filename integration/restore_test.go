package integration

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// storedSettings returns the queues, tenants and pause rules as the API shows them, without figures that change by themselves.
func (s *server) storedSettings() (all []proto.Message) {
	s.t.Helper()
	for _, q := range call(s.t, s.queues().ListQueues, &carillonv1.ListQueuesRequest{}).GetQueues() {
		all = append(all, &carillonv1.Queue{
			Name: q.GetName(), Version: q.GetVersion(), Paused: q.GetPaused(), PauseReason: q.GetPauseReason(), Concurrency: q.GetConcurrency(),
		})
	}
	for _, t := range call(s.t, s.tenants().ListTenants, &carillonv1.ListTenantsRequest{}).GetTenants() {
		all = append(all, &carillonv1.Tenant{Name: t.GetName(), Version: t.GetVersion(), Paused: t.GetPaused(), MaxPendingJobs: t.GetMaxPendingJobs()})
	}
	for _, r := range call(s.t, s.pauses().ListPauseRules, &carillonv1.ListPauseRulesRequest{}).GetRules() {
		all = append(all, r)
	}
	return all
}

func TestSingleNodeRebuildsItsControlPlaneFromTheShards(t *testing.T) {
	parallel(t)
	for name, restoreBackup := range map[string]bool{"lost": false, "restored from an older backup": true} {
		t.Run(name, func(t *testing.T) {
			s := startServer(t, "", "--shards", "4")
			etcdDir, backup := filepath.Join(s.dir, "etcd"), t.TempDir()
			call(t, s.queues().CreateQueue, &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: "frozen", Concurrency: 7}})
			call(t, s.queues().CreateQueue, &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: "deleted"}})
			if restoreBackup {
				s.stop()
				if err := os.CopyFS(backup, os.DirFS(etcdDir)); err != nil {
					t.Fatal(err)
				}
				s.start()
			}
			call(t, s.queues().DeleteQueue, &carillonv1.DeleteQueueRequest{Name: "deleted"})
			call(t, s.tenants().CreateTenant, &carillonv1.CreateTenantRequest{Tenant: &carillonv1.Tenant{Name: "acme", MaxPendingJobs: 9}})
			kinds := pauseKinds[1:] // a job's pause is not kept in the control plane
			for _, k := range kinds {
				k.pause(s, carillonv1.CatchUp_CATCH_UP_ALL, nil)
				s.create(k.job(k.name, in(0)))
			}
			want := s.storedSettings()
			s.stop()
			if err := os.RemoveAll(etcdDir); err != nil {
				t.Fatal(err)
			}
			if err := os.CopyFS(etcdDir, os.DirFS(backup)); err != nil {
				t.Fatal(err)
			}

			s.start()
			if got := s.storedSettings(); !slices.EqualFunc(got, want, proto.Equal) {
				t.Fatalf("the settings are %v, want %v\n%s", got, want, s.log)
			}
			if log := s.log.String(); !strings.Contains(log, "restored settings") || strings.Contains(log, "not_recovered") == restoreBackup {
				t.Errorf("the log does not say what happened:\n%s", log)
			}
			for _, k := range kinds {
				queue := "default"
				if k.name == "queue" {
					queue = "frozen"
				}
				s.nothing(queue)
				k.resume(s)
				if got := s.claimOne("w", queue).GetJobId(); got != k.name {
					t.Errorf("resuming the %s released job %s", k.name, got)
				}
			}
			// The versions of a deleted name continue, or the shards would ignore this pause.
			call(t, s.queues().CreateQueue, &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: "deleted", Paused: true}})
			s.create(&carillonv1.JobSpec{Id: "paused", Queue: "deleted", Schedule: in(0)})
			s.nothing("deleted")
			if slices.ContainsFunc(s.status().GetAlarms(), func(a *carillonv1.Alarm) bool { return a.GetName() == "slot-map" }) {
				t.Errorf("the slot map is missing: %v", s.status().GetAlarms())
			}
		})
	}
}

func TestRebuiltSingleNodeGrowsIntoACluster(t *testing.T) {
	parallel(t)
	f := newFleet(t, 3)
	first := f.nodes[0]
	clustered := first.args
	first.args = []string{"--shards", "2"}
	first.start()
	first.create(&carillonv1.JobSpec{Id: "kept", Schedule: in(time.Hour)})
	first.stop()
	if err := os.RemoveAll(filepath.Join(first.dir, "etcd")); err != nil {
		t.Fatal(err)
	}
	first.start()
	first.stop()

	first.args = clustered
	for _, s := range f.nodes {
		s.launch()
	}
	f.awaitReady()
	first.awaitStatus("three voters everywhere", whole)
	f.nodes[2].awaitJob("kept")
}
