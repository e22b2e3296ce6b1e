package fair

import (
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
)

// TestScripts runs the files in testdata. Every class has unlimited work from when it joins.
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		var order Priorities
		var tenants [Ranks]Heap[*tenant]
		var mask uint16
		order.SetWeights(DefaultShares(), nil)
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			var out []string
			num := func(key string) (n int) { d.MaybeScanArgs(t, key, &n); return n }
			switch d.Cmd {
			case "strict":
				order.SetWeights(Shares{Strict: true, FloorEvery: uint32(num("floor-every"))}, nil)
			case "join":
				name, rank := d.CmdArgs[0].Key, Ranks-1-num("priority")
				tenants[rank].Update(&tenant{NewSlot(order.Account(rank).Child(name, uint32(num("weight")))), Position{Flow: name}}, false)
				order.Change(mask, mask|1<<rank)
				mask |= 1 << rank
			case "pick":
				for range num("n") {
					rank := order.Next(mask)
					first := tenants[rank].First()
					order.Charge(rank)
					first.Account.Charge()
					out = append(out, first.next.Flow)
				}
			default:
				d.Fatalf(t, "unknown command")
			}
			return strings.Join(out, " ")
		})
	})
}

type tenant struct {
	Slot
	next Position
}

func (t *tenant) Oldest() *Position { return &t.next }
