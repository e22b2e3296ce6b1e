//go:build s3

package integration

import (
	"regexp"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A cluster from 'cluster init' goes through each of the runbook's recoveries under load. After each, the ledger lacks no more than the
// command reported, and every protection is in force or alarmed.
func TestProductionKeepsItsWorkAndProtectionsThroughEveryRecovery(t *testing.T) {
	p := startProduction(t)
	p.checkProtections(p.nodes)
	p.operator.types(`export CARILLON_TENANT=acme
		carillon tenants create acme
		for i in 1 2 3 4 5 6; do carillon jobs create --id later-$i --in 24h --payload "$(printf %02000d $i)"; done
		carillon jobs create --id daily --every 24h
		carillon jobs create --id paused --every 24h
		carillon jobs pause paused`)
	want := p.jobsOfAcme(p.eu[0])
	for _, step := range []struct {
		name    string
		run     func()
		running []*server
	}{
		{"undo a tenant's deletion", p.undoDeletion, p.nodes},
		{"fail over", p.loseHome, p.us},
		{"return", p.returnHome, p.nodes},
		{"lose every disk", p.loseEveryDisk, p.nodes},
	} {
		t.Log("step:", step.name)
		step.run()
		p.checkProtections(step.running)
		got := p.jobsOfAcme(step.running[0])
		for id, job := range want {
			if !proto.Equal(got[id], job) {
				t.Errorf("job %s is %v, want %v", id, got[id], job)
			}
		}
	}
}

func (p *production) jobsOfAcme(s *server) map[string]*carillonv1.Job {
	jobs := map[string]*carillonv1.Job{}
	for _, job := range call(p.t, s.jobs().ListJobs, &carillonv1.ListJobsRequest{Tenant: "acme"}).GetJobs() {
		jobs[job.GetId()] = call(p.t, s.jobs().GetJob, &carillonv1.GetJobRequest{Tenant: "acme", Id: job.GetId()}).GetJob()
	}
	return jobs
}

// underLoad runs an action once the archive has some of the load's completed jobs, and returns the load's ledger.
func (p *production) underLoad(nodes []*server, action func()) *workLedger {
	ledger := newWorkLedger()
	defer ledger.load(p.only(nodes), 2)()
	await(p.t, "the archive has completed jobs", func() bool { return ledger.hasCompletedBefore(nodes[0].awaitRecoveryPoint(time.Time{})) })
	action()
	return ledger
}

func (p *production) undoDeletion() {
	p.operator.types("carillon jobs create --tenant acme --id due")
	ledger := p.underLoad(p.eu, func() {
		before := time.Now()
		p.operator.types("carillon tenants delete acme --timeout 1m")
		if left := p.jobsOfAcme(p.eu[0]); len(left) > 0 {
			p.t.Fatalf("the deleted tenant has the jobs %v", left)
		}
		p.eu[0].awaitRecoveryPoint(before)
		p.operator.ports = []string{
			"2027-01-10T09:00:00Z", before.Format(time.RFC3339Nano), "archive.key", "prod/recovery-kit/archive.key", "--prefix invoice-", "",
		}
		shown := fences(p.t, runbook, "Undoing a mistaken bulk delete", 1)
		p.operator.outputs("export CARILLON_TENANT=acme\n"+shown[0].text, "acme~due~")
	})
	ledger.checkWork(p.only(p.eu), time.Now())
}

func (p *production) loseHome() {
	ledger := p.underLoad(p.eu, func() { p.destroy(p.eu...) })
	ledger.checkRecovery(p.only(p.us), p.failOverByTheRunbook(p.operator))
}

func (p *production) returnHome() {
	ledger := p.underLoad(p.us, func() {
		shown := fences(p.t, runbook, "Bringing the old region back", 3) // The second block is for nodes without these files.
		p.operator.types(shown[0].text)
		launchAll(p.eu)
		p.awaitAll(p.eu)
		p.us[0].awaitStandbys(time.Now())
		p.operator.outputs(shown[2].text, "home us, epoch ", "home eu, epoch ")
		p.awaitHome("eu", p.eu[0])
	})
	ledger.checkWork(p.only(p.eu), time.Now())
}

func (p *production) loseEveryDisk() {
	ledger := p.underLoad(p.eu, func() { p.destroy(p.nodes...) })
	p.operator.types("mv prod/recovery-kit .; rm -r prod; mkdir prod; mv recovery-kit prod")
	p.operator.ports = []string{"archive.key", "prod/recovery-kit/archive.key", "/var/lib/carillon", "prod/n1/data", "/etc/carillon", "prod/n1"}
	shown := fences(p.t, runbook, "All disks are lost", 4) // The third block needs systemd.
	report := p.operator.types(shown[0].text + shown[1].text)
	p.t.Log(report)
	reported := regexp.MustCompile(`(?m)^recovery point +(\S+)`).FindStringSubmatch(report)
	if reported == nil {
		p.t.Fatal("the restore reports no recovery point")
	}
	point, err := time.Parse(time.RFC3339Nano, reported[1])
	requireOK(p.t, err)
	p.fleet.start()
	p.operator.outputs(shown[3].text, "released")
	p.awaitHome("eu", p.eu[0])
	ledger.checkRecovery(p.only(p.eu), point)
}
