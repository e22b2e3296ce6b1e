package etcdplane

import (
	"log/slog"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
)

func TestANodeThatMissedAChangeOfMembersLearnsOfItFromOthers(t *testing.T) {
	t.Parallel()
	voter, absent := newNode(t, "n1", "1111abcd-e"), newNode(t, "n2", "2222abcd-e")
	newcomer := newNode(t, "n3", "3333abcd-e")
	voter.start("")
	absent.join(voter)
	absent.halt()
	newcomer.join(voter)

	remote, err := OpenRemote(RemoteConfig{Endpoints: []string{absent.url()}, TLS: testTLS(), Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	defer remote.Close()
	remote.Find(t.Context(), []control.StoreRecord{
		{Name: voter.name, UUID: voter.store, Addr: voter.addr}, {Name: newcomer.name, UUID: newcomer.store, Addr: newcomer.addr},
	})
	equal(t, remote.client.Endpoints(), []string{voter.url(), absent.url()})
	retried(t, func() error { return remote.RemoveMember(t.Context(), absent.store) })
	equal(t, remote.client.Endpoints(), []string{voter.url()})

	newcomer.get("wait until the removal is applied")
	equal(t, newcomer.server.ReachesLeader(), true)
	voter.halt()
	absent.open("")
	equal(t, absent.server.ReachesLeader(), false)
	equal(t, absent.server.WasRemoved(t.Context(), []string{voter.url()}), false)
	equal(t, absent.server.WasRemoved(t.Context(), []string{voter.url(), newcomer.url()}), true)
}

func TestANodeOutsideTheHomeFillsNoVacancy(t *testing.T) {
	joiner := control.Joiner{Name: "n2", StoreUUID: "2222abcd-e", PeerURL: "2", ClientOnly: true}
	voter, unstarted := control.Member{Name: "n1-1111abcd", PeerURL: "1"}, control.Member{Name: "n2-2222abcd", PeerURL: "2", Learner: true}
	equal(t, planAdmission([]control.Member{voter}, joiner), admissionPlan{})
	equal(t, planAdmission([]control.Member{voter, unstarted}, joiner), admissionPlan{remove: []control.Member{unstarted}})
}
