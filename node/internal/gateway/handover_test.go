package gateway

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/shard"
)

func TestOnlyCommandsWithoutEffectAreRepeatedDuringAHandover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const healthy, handedOver, ambiguous = 0, 1, 2
		var sent [3]int
		cmds := []shard.Command{{Shard: healthy}, {Shard: handedOver}, {Shard: ambiguous}}
		got := new(handovers).propose(t.Context(), cmds, func(_ context.Context, cmds []shard.Command) []shard.Outcome {
			outcomes := make([]shard.Outcome, len(cmds))
			for i, c := range cmds {
				if sent[c.Shard]++; c.Shard != healthy && sent[c.Shard] < 3 {
					outcomes[i].Err = &shard.Unavailable{Ambiguous: c.Shard == ambiguous}
				}
			}
			return outcomes
		})
		if sent != [3]int{1, 3, 1} || got[healthy].Err != nil || got[handedOver].Err != nil || got[ambiguous].Err == nil {
			t.Errorf("sent %v times, with the outcomes %v", sent, got)
		}
	})
}

func TestRequestsWaitOnlyAtTheBeginningOfAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h handovers
		for i, step := range []struct {
			after, waits time.Duration
			final        bool
		}{{final: true}, {waits: handoverWait}, {}, {after: outageMemory}, {after: outageMemory + 1, waits: handoverWait}} {
			time.Sleep(step.after)
			began := time.Now()
			err := h.call(t.Context(), 1, func() (bool, error) { return step.final, &shard.Unavailable{} })
			if waited := time.Since(began); err == nil || waited != step.waits {
				t.Errorf("request %d: %v after %v, want an error after %v", i, err, waited, step.waits)
			}
		}
	})
}

func TestARetiredShardIsNotWaitedFor(t *testing.T) {
	if new(handovers).shouldRepeat(1, &shard.Retired{Shard: 1, Version: 2}, false) {
		t.Error("the request would be repeated")
	}
}
