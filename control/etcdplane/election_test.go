package etcdplane

import (
	"testing"

	"github.com/carillon-scheduler/carillon/control"
)

// unwatchedTerm returns a plane whose election key has been created and deleted while nothing watched it, and the term of that key.
func unwatchedTerm(t *testing.T) (*Etcd, *control.Term) {
	c := etcdCluster(t)
	p := bootstrapped(t, c, "a").(*Etcd)
	term, err := p.Campaign(t.Context())
	must(t, err)
	c.lapse(t, p)
	return p, term
}

func TestATermEndsIfItsKeyWasDeletedBeforeTheWatchBegan(t *testing.T) {
	p, term := unwatchedTerm(t)
	next(t, p.election.wake) // The check after the campaign still found the key.
	running(t, p.watchElection)
	running(t, p.keepTerm)
	next(t, term.Lost())
}

func TestATermEndsIfItsDeletionWasSeenBeforeTheCampaignReturned(t *testing.T) {
	p, term := unwatchedTerm(t)
	running(t, p.keepTerm) // The watch has nothing more to report.
	next(t, term.Lost())
}
