package node

import (
	"log/slog"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/expand"
)

// The dispatcher does not run here, so that no round tells of the claim: only the second look does.
func TestWorkIsNotSettledWhenAClaimComesMeanwhile(t *testing.T) {
	d, err := dispatch.New(dispatch.Config{Logger: slog.New(slog.DiscardHandler)}, emptyHost{})
	if err != nil {
		t.Fatal(err)
	}
	d.Takeover(0, 1)
	if _, err := d.Load(t.Context()); err != nil {
		t.Fatal(err)
	}
	key := append(fsm.ReadyStreamPrefix("q", 0, "default", ""), "an execution"...)
	d.Applied(0, &fsm.Effects{Ready: []fsm.ReadyRef{{Key: key, Queue: "q", Tenant: "default"}}})
	r := &Running{n: &Node{dispatcher: d, slots: &slotMap{}, expander: &expand.Expander{}, tasks: &tasks{}, permits: &permits{wants: d.Wants}}}
	if work, err := r.Work(t.Context()); err != nil || !work.Settled || work.Queues["q"].Ready != 1 {
		t.Fatalf("without a claim: %+v, %v", work, err)
	}
	r.n.permits.wants = func() []dispatch.Want { // called between the two looks
		if _, _, err := d.Begin(dispatch.PollRequest{ClaimID: "c", Worker: "w", Queues: []string{"q"}, Max: 1, Wait: time.Second}); err != nil {
			t.Fatal(err)
		}
		return nil
	}
	if work, err := r.Work(t.Context()); err != nil || work.Settled {
		t.Errorf("with a claim that is about to get what is ready: %+v, %v", work, err)
	}
}

// emptyHost has shards without rows, and a clock that stands.
type emptyHost struct{}

func (emptyHost) ProposeAll([]dispatch.Proposal) {}
func (emptyHost) Rows(uint32) dispatch.Rows      { return &settingsRows{} }
func (emptyHost) ShardOf(_, _ string) uint32     { return 0 }
func (emptyHost) Now() int64                     { return 1_800_000_000_000 }
func (emptyHost) MayFire() bool                  { return true }
