//go:build s3 && disks

package integration

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// One cluster from 'cluster init' goes through the maintenance and the faults that come after its setup, in sequence and under load.
// Every job runs once, and no step undoes an earlier one.
func TestSecondDay(t *testing.T) {
	if !inDiskNamespace(t) {
		return
	}
	// A small disk would raise an alarm. The image is sparse. It is created first, so that it is unmounted after its node has ended.
	disk := newLoopDiskOfSize(t, 4<<30)
	p := newInstallation(t)
	onDisk := p.machines[1]
	requireOK(t, os.Mkdir(filepath.Join(disk.dir, "data"), 0o700))
	requireOK(t, os.Symlink(filepath.Join(disk.dir, "data"), onDisk.server.dir))
	p.setUp()
	p.startLoad()

	p.stepWithoutFailures("renew the certificates", p.renewCertificates)
	p.step("replace the authority", p.replaceAuthority)
	p.stepWithoutFailures("retire the admin token", p.retireAdminToken)
	p.step("replace a machine", p.replaceMachine)
	p.step("stall a leader's disk", func() { p.stallDisk(onDisk, disk) })
	p.step("block a log pipe", p.blockLog)
	p.end()

	p.awaitRefusal("retired.token")
	p.expectUntrusted("retired-ca.pem")
	p.nodes[0].awaitRecoveryPoint(time.Now())
}

// renewCertificates also checks that a node keeps its own setting and every other file.
func (p *installation) renewCertificates() {
	shown := fences(p.t, productionGuide, "Renewing certificates", 2)
	p.operator.types(shown[0].text)
	for _, m := range p.machines {
		m.types("echo 'log-level: info' >> /etc/carillon/carillon.yaml")
		const others = "cd /etc/carillon; sha256sum carillon.yaml ca.pem cluster-secret admin.token data.key"
		old, want := m.certificate(), m.types(others)
		p.send(m)
		m.follows(shown[1].text)
		await(p.t, m.name+" presents a new certificate", func() bool { return !m.certificate().Equal(old) })
		if got := m.types(others); got != want {
			p.t.Errorf("the renewal changed other files of %s from\n%s\nto\n%s", m.name, want, got)
		}
		p.load.awaitMore()
	}
}

// replaceAuthority leaves a copy of the old authority in retired-ca.pem.
func (p *installation) replaceAuthority() {
	shown := fences(p.t, productionGuide, "Replacing the certificate authority", 5)
	oldSecret := p.machines[0].file("cluster-secret")
	p.operator.types("cp ca.pem retired-ca.pem")
	for _, step := range shown[1:4] {
		p.operator.types(step.text)
		p.rollOut(shown[0].text)
		p.operator.types("cp prod/admin/ca.pem ca.new; mv ca.new ca.pem")
		p.load.awaitMore()
	}
	p.operator.types(shown[4].text)
	p.discardDirectories()
	p.expectUntrusted("retired-ca.pem")
	for _, m := range p.machines {
		if m.file("cluster-secret") == oldSecret {
			p.t.Errorf("%s still has the old cluster secret", m.name)
		}
	}
	for _, call := range p.load.failures() {
		if strings.Contains(call.err.Error(), "x509") {
			p.t.Errorf("a %s met a certificate that its caller did not trust: %v", call.name, call.err)
		}
	}
}

func (p *installation) expectUntrusted(authorityFile string) {
	p.t.Helper()
	for _, m := range p.machines {
		conn, err := newCaller(p.t, p.path(authorityFile), "").dial(p.t.Context(), "tcp", m.addr)
		if err == nil {
			requireOK(p.t, conn.Close())
		}
		if err == nil || !strings.Contains(err.Error(), "unknown authority") {
			p.t.Errorf("verifying %s with %s ends with %v, want an unknown authority", m.name, authorityFile, err)
		}
	}
}

// stallDisk keeps stalling a leader's disk until the node has handed over and raised its alarm.
func (p *installation) stallDisk(victim *machine, disk *loopDisk) {
	witness := p.others(victim.server)[0]
	witness.awaitStatus(victim.name+" leads a shard", func(c *carillonv1.GetClusterResponse) bool {
		for _, shard := range c.GetShards() {
			if shard.GetEstablished() && shard.GetLeader() == victim.name {
				return true
			}
		}
		p.operator.types("carillon cluster transfer --shard 1 --to " + victim.name)
		return false
	})
	began := time.Now()
	stop := p.load.repeat(func(ctx context.Context) {
		disk.stall(10 * time.Second)
		pauseCtx(ctx, time.Second)
	})
	defer stop()
	p.awaitLeaders(witness, victim.server)
	p.t.Logf("other nodes led %v after the stall began", time.Since(began).Round(100*time.Millisecond))
	witness.awaitAlarmState("disk-stalled", true)
	p.load.awaitMore()
}

// blockLog checks that a node whose log nobody reads still notices the loss of another node, and forms a majority with the third.
func (p *installation) blockLog() {
	blocked, lost := p.machines[0], p.machines[2]
	fd := blocked.logToPipe()
	blocked.restart()
	fillPipe(p.t, fd)

	lost.kill()
	blocked.awaitAlarmState("node-silent", true)
	p.load.awaitMore()
	lost.start()

	pipe, copied := os.NewFile(uintptr(fd), "log"), make(chan struct{})
	go func() {
		defer close(copied)
		_, _ = io.Copy(blocked.log, pipe) // It ends when the pipe is closed.
	}()
	p.t.Cleanup(func() {
		requireOK(p.t, pipe.Close())
		<-copied
	})
	await(p.t, "the delayed log reports the alarm", func() bool { return strings.Contains(blocked.log.String(), "node-silent") })
}
