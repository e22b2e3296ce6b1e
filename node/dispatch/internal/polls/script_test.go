package polls

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/ready"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// TestScripts runs the files in testdata. They concern one queue in one shard.
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		now, jobs := time.Unix(1000, 0), 0
		index := ready.New(ready.Config{MaxReady: 1000})
		sh := index.AddShard(0, timers.NewIndex(0, now), shares.NewShard())
		sh.AddDiscovered(nil)
		sh.Access.IsOpen = true
		table := New(index, NewLeaseIndex(func(string, string) uint32 { return 0 }, func() {}), func() {})
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			var out []string
			num := func(key string) (n int) { d.MaybeScanArgs(t, key, &n); return n }
			switch d.Cmd {
			case "poll":
				req := backend.PollRequest{Queues: []string{"q"}, Max: num("max"), Prefetch: num("prefetch"), MaxBytes: num("bytes")}
				req.ClaimID = d.CmdArgs[0].Key
				table.Add(&req, true, now)
			case "refuse":
				table.ObservePrefetch(&result.Result{UnprefetchableQueue: "q"}, now)
			case "peer":
				table.SetInterest(d.CmdArgs[0].Key, []string{"q"}, now)
			case "ready":
				for range num("n") {
					jobs++
					key := keys.Ready(&storagev1.Execution{JobId: fmt.Sprint(jobs), Template: &storagev1.Template{Queue: "q"}})
					sh.Add(&result.ReadyRef{Key: key, Queue: "q", LeaseBytes: num("bytes")})
				}
			case "plan":
				now = now.Add(time.Duration(num("after-ms")) * time.Millisecond)
				alarm, r := &timing.Alarm{Now: now}, &recorder{index: index}
				table.Match(r, alarm)
				table.PlanHints(alarm)
				out = r.claims
				hints := table.TakeHints()
				for _, h := range hints {
					out = append(out, "hint", h.Node)
				}
			case "grant":
				p := table.Find(d.CmdArgs[0].Key)
				if table.Credit(p, p.reserved, p.reservedBytes, slices.Repeat([]*storagev1.Execution{{}}, num("n")), now); p.completed {
					return "completed"
				}
				return "waiting"
			default:
				d.Fatalf(t, "unknown command")
			}
			return strings.Join(out, " ")
		})
	})
}

// recorder is a Rounds that lists the number of picks for each claim.
type recorder struct {
	index  *ready.Index
	claims []string
}

func (*recorder) HasOpenShard() bool { return true }

func (r *recorder) Take(p *Poll, s ready.Slice, most, freeBytes int) (n, size int) {
	n, size = r.index.Picker.Take(new(ready.Claim), &s, most, freeBytes)
	if p.IsPrefetching() {
		r.claims = append(r.claims, fmt.Sprint(p.Request.ClaimID, "+", n))
	} else {
		r.claims = append(r.claims, fmt.Sprint(p.Request.ClaimID, "=", n))
	}
	return n, size
}
