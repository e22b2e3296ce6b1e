package shares

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// TestScripts runs the files in testdata. They concern one queue's limit in one shard.
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		sh, name := NewShard(), Queue("q")
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			var out []string
			num := func(key string) (n int) { d.MaybeScanArgs(t, key, &n); return n }
			switch d.Cmd {
			case "limit":
				l := &storagev1.Limits{Era: uint64(num("era")), Concurrency: uint32(num("concurrency"))}
				if d.HasArg("per-second") {
					l.Rate = &storagev1.Rate{Starts: uint32(num("per-second")), PerMs: 1000}
				}
				sh.Load(newStored(map[Name]*storagev1.Limits{name: l}))
			case "grant":
				if sh.Set(name, &storagev1.Permits{Era: uint64(num("era")), Concurrency: uint32(num("concurrency")), Parts: uint32(num("parts"))}) {
					return "lowered"
				}
			case "count":
				sh.CountPicked("q", "t", "", num("picked"))
				sh.CountRunning("q", "t", "", num("running"))
			case "available":
				left, nextMS := sh.Available(name, sh.Limits(name), int64(num("now")))
				if out = append(out, fmt.Sprint(left)); nextMS > int64(num("now")) {
					out = append(out, fmt.Sprint("until ", nextMS))
				}
			case "want":
				w := sh.Want(0, name, int64(num("waiting")), 0)
				return fmt.Sprintf("concurrency=%d rate=%v", w.Concurrency, w.Parts)
			default:
				d.Fatalf(t, "unknown command")
			}
			return strings.Join(out, " ")
		})
	})
}

// Permits that an entry brings while settings are read are newer than what is read, whatever they were before.
func TestAppliedPermitsOverrideLoadedOnes(t *testing.T) {
	sh, name := NewShard(), Queue("q")
	read := Stored{permits: map[Name]*storagev1.Permits{name: {Era: 1, Version: 7}}}
	sh.Load(read)
	if p := sh.permits[name]; p.GetVersion() != 7 {
		t.Fatalf("read %v", p)
	}
	sh.Set(name, &storagev1.Permits{Era: 2, Version: 1})
	sh.Load(read)
	if p := sh.permits[name]; p.GetEra() != 2 {
		t.Errorf("what was read before replaced the permits of an entry: %v", p)
	}
}
