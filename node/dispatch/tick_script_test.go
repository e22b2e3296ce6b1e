package dispatch

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
)

// TestScripts runs the files in testdata. Ticks are 10 ms apart, and slow ones 50 ms.
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		ticker := timerTicker{TickMS: 10, SlowMS: 50}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			var out []string
			num := func(key string) (n int) { d.MaybeScanArgs(t, key, &n); return n }
			switch d.Cmd {
			case "tick":
				ticker.Tick(int64(num("now")), num("timers"))
				return fmt.Sprint("period ", ticker.PeriodMS())
			case "timer":
				if d.HasArg("written") {
					ticker.NoteDelay(int64(num("at")), int64(num("written")))
				}
				out = append(out, fmt.Sprint("noticed at ", ticker.TickOf(int64(num("at")))))
			default:
				d.Fatalf(t, "unknown command")
			}
			return strings.Join(out, " ")
		})
	})
}
