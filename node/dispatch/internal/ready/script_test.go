package ready

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// TestScripts runs the files in testdata. The index has room for 64 entries. A pick is printed as its tenant and nominal time.
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		m := newModel(t, 0)
		m.quiet = true
		q, c := m.ix.Acquire("q"), new(Claim)
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			var out []string
			num := func(key string) (n int) { d.MaybeScanArgs(t, key, &n); return n }
			switch d.Cmd {
			case "add":
				for range num("n") {
					m.addOf(d.CmdArgs[0].Key, "k")
				}
			case "pick":
				c = new(Claim)
				if s, ok := q.Slice(q.OpenRanks(), num("n"), &timing.Alarm{Now: start}); ok {
					m.ix.Picker.Take(c, &s, num("n"), math.MaxInt)
				}
				for _, p := range c.picks {
					out = append(out, fmt.Sprint(p.tenant, p.DueMS))
				}
			case "reject":
				m.ix.Picker.PutBack(c)
			case "skip":
				m.ix.Picker.Claimed(c, nil)
			case "load":
				m.rest()
			case "settings":
				var paused string
				d.MaybeScanArgs(t, "paused", &paused)
				limits := map[shares.Name]*storagev1.Limits{shares.Queue("q"): {KeyConcurrency: uint32(num("key-concurrency"))}}
				m.ix.SetSettings(m.sh, Settings{pausedTenants: map[string]bool{paused: true}, limits: shares.Read(m, limits)})
				m.rest()
			case "state":
				return fmt.Sprintf("ready=%d offered=%d", m.sh.tally().ByKey.All, q.Available())
			default:
				d.Fatalf(t, "unknown command")
			}
			return strings.Join(out, " ")
		})
	})
}
