package reconcile

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func withSteps(c *storagev1.CreateJob) {
	c.Template.Steps = []*storagev1.Step{{Name: "a"}, {Name: "b"}, {Name: "c", After: []string{"a", "b"}, Queue: "mail"}}
}

func inSequence(c *storagev1.CreateJob) { c.Template.Sequence = &storagev1.Sequence{Key: "k"} }

func TestARunIsOneOccurrence(t *testing.T) {
	s := newShard(t)
	s.create("job", everyMS(minute), withSteps)
	for _, s.worker = range []storagev1.Outcome{succeeds, fails, noWorker} {
		s.pass(2 * minute)
	}
	s.expect("checked=6")
	s.claim(minute)
	s.expect("checked=6")
}

func TestARunIsStuckOnlyIfAStepIs(t *testing.T) {
	s := newShard(t)
	s.worker = noWorker
	s.create("job", at(start+minute), withSteps)
	s.pass(minute)
	leases := s.claim(hour)
	s.pass(30 * minute)
	s.expect("checked=1")
	s.complete(leases, succeeds)
	s.expect("checked=1")
	s.pass(10 * minute)
	s.expect("checked=1 stuck=1", "stuck t/job 1m0s: a step in queue mail: ready, but no worker has claimed it")
	s.must(s.putQueue(&storagev1.QueueSettings{Name: "mail", Paused: true}))
	s.expect("checked=1 waiting:paused=1")
	s.must(s.putQueue(&storagev1.QueueSettings{Name: "mail"}))
	s.claim(minute)
	s.now += 10 * minute
	s.expect("checked=1 stuck=1", "stuck t/job 1m0s: a step in queue mail: the lease has expired")
	s.rows.DeleteRange([]byte{keys.KindLeased}, []byte{keys.KindLeased + 1})
	s.expect("checked=1 stuck=1", "stuck t/job 1m0s: the workflow has not ended")
}

func TestABlockedJobWaitsWhileAnotherIsAheadOfIt(t *testing.T) {
	s := newShard(t)
	s.worker = fails
	s.create("{k}a", at(start+minute), inSequence)
	s.create("{k}b", at(start+minute), inSequence)
	s.pass(30 * minute)
	s.expect("checked=2 waiting:overlap=1")
	s.rows.DeleteRange([]byte{keys.KindSequence}, []byte{keys.KindSequence + 1})
	s.expect("checked=2 stuck=1", "stuck t/{k}b 1m0s: still blocked")
}
