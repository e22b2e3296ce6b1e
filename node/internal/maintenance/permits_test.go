package maintenance

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// More limits than one command may be about are starved at once: all get their permits.
func TestManyLimitsAreStarvedAtOnce(t *testing.T) {
	const limits = 2*bound.MaxBatch + 1
	var wants []shares.Want
	for i := range limits {
		wants = append(wants, shares.Want{Shard: 1, Of: storagev1.LimitOf_LIMIT_OF_TENANT, Name: fmt.Sprint("t", i), Era: 1, Parts: true})
	}
	taken := map[string]bool{}
	p := &Permits{
		wants: func() []shares.Want { return wants }, shards: shard.NewLiveMap(shard.EvenMap(1, 1)),
		doAll: func(_ context.Context, cmds []shard.Command) (outcomes []shard.Outcome) {
			for _, c := range cmds {
				outcomes = append(outcomes, shard.Outcome{Result: permit(c.Command, taken)})
			}
			return outcomes
		},
	}
	if err := p.runExchange(t.Context(), shares.NewAsking(wants, p.shards.Shards(), p.shards.ShardOf)); err != nil {
		t.Fatal(err)
	}
	if len(taken) != limits {
		t.Errorf("%d of %d limits have their permits", len(taken), limits)
	}
}

// A shard that does not answer uses up the time of its step, and the keeper hears all the same what the others took.
func TestAnUnreachableShardDoesNotBlockTheExchange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		told := false
		p := &Permits{doAll: func(ctx context.Context, cmds []shard.Command) []shard.Outcome {
			outcomes := make([]shard.Outcome, len(cmds))
			for i, c := range cmds {
				switch {
				case ctx.Err() != nil || c.Shard == 2:
					<-ctx.Done()
					outcomes[i].Err = ctx.Err()
				case c.Command.AskPermits != nil:
					told = told || len(c.Command.AskPermits.Items[0].Taken) == 1
					outcomes[i].Result.Items = []result.Item{{Grants: &storagev1.Grants{Era: 1, Shards: []*storagev1.Grant{
						{Shard: 1, Version: 1}, {Shard: 2, Version: 2},
					}}}}
				default:
					outcomes[i].Result.Items = []result.Item{{Taken: &storagev1.PermitsTaken{Shard: 1, Version: 1}}}
				}
			}
			return outcomes
		}}
		wants := []shares.Want{{Shard: 1, Of: storagev1.LimitOf_LIMIT_OF_QUEUE, Name: "q", Era: 1, Concurrency: 1}}
		asking := shares.NewAsking(wants, []uint32{1, 2}, func(string, string) uint32 { return 1 })
		if err := p.runExchange(t.Context(), asking); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the silent shard is not told of: %v", err)
		}
		if !told {
			t.Error("the keeper does not hear what the other shard took")
		}
	})
}

// permit answers as a shard that grants itself what it is asked for, once.
func permit(c *storagev1.Command, taken map[string]bool) (r result.Result) {
	if len(c.AskPermits.GetItems()) > bound.MaxBatch || len(c.SetPermits.GetItems()) > bound.MaxBatch {
		return result.Result{Refusal: &result.Refusal{Field: "items", Message: "too many"}}
	}
	for _, item := range c.AskPermits.GetItems() {
		grant := &storagev1.Grant{Shard: 1, Version: 1, Parts: 1}
		if taken[item.Name] {
			grant.Taken = 1
		}
		r.Items = append(r.Items, result.Item{Grants: &storagev1.Grants{Era: item.Era, Shards: []*storagev1.Grant{grant}}})
	}
	for _, item := range c.SetPermits.GetItems() {
		taken[item.Name] = true
		r.Items = append(r.Items, result.Item{Taken: &storagev1.PermitsTaken{Shard: 1, Version: item.Version, Parts: item.Parts}})
	}
	return r
}

// While nothing changes askings grow rare. When the shard that has the permits runs dry the next one is not put off: they lay unused
// for up to 160 ms at each such turn, a fifth of a rate.
func TestSparePermitsEndTheBackoff(t *testing.T) {
	rate, slots := shares.Want{Shard: 1, Parts: true}, shares.Want{Shard: 1, Concurrency: 5}
	for name, c := range map[string]struct {
		asked, then shares.Want
		granted     *storagev1.Grant
		spares      bool
	}{
		"a rate is used":             {rate, rate, &storagev1.Grant{Parts: 1}, false},
		"a rate is used no more":     {rate, shares.Want{Shard: 1}, &storagev1.Grant{Parts: 1}, true},
		"nothing of a rate was got":  {rate, shares.Want{Shard: 1}, &storagev1.Grant{}, false},
		"a rate was not asked for":   {shares.Want{Shard: 1}, shares.Want{Shard: 1}, &storagev1.Grant{Parts: 1}, false},
		"all slots are used":         {slots, shares.Want{Shard: 1, Concurrency: 2}, &storagev1.Grant{Concurrency: 2}, false},
		"a slot is used no more":     {slots, shares.Want{Shard: 1, Concurrency: 1}, &storagev1.Grant{Concurrency: 2}, true},
		"more slots than were asked": {slots, slots, &storagev1.Grant{Concurrency: 9}, false},
		"slots to give up are used":  {slots, shares.Want{Shard: 1, Concurrency: 5, Running: 3}, &storagev1.Grant{Concurrency: 1, HeldConcurrency: 3}, false},
		"a slot to give up is free":  {slots, shares.Want{Shard: 1, Concurrency: 5, Running: 2}, &storagev1.Grant{Concurrency: 1, HeldConcurrency: 3}, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c.granted.Shard, c.granted.WantParts, c.granted.WantConcurrency = 1, c.asked.Parts, c.asked.Concurrency
				asking := shares.NewAsking([]shares.Want{c.asked}, []uint32{1}, func(string, string) uint32 { return 1 })
				asking.Next()
				asking.Answered([]result.Result{{Items: []result.Item{{Grants: &storagev1.Grants{Shards: []*storagev1.Grant{c.granted}}}}}})
				p := &Permits{wants: func() []shares.Want { return []shares.Want{c.then} }}
				began, want := time.Now(), 8*dispatch.AskingPace
				err := p.backOff(t.Context(), asking, want)
				if c.spares {
					want = dispatch.AskingPace
				}
				if rested := time.Since(began); err != nil || rested != want {
					t.Errorf("rested for %v, want %v: %v", rested, want, err)
				}
			})
		})
	}
}
