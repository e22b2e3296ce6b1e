package worker

import (
	"log/slog"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestSignalsCloseTogetherCountAsOne(t *testing.T) {
	const ms = time.Millisecond
	for name, test := range map[string]struct {
		// pauses come before the signals, one each.
		pauses []time.Duration
		want   []string
	}{
		"none":                        {nil, nil},
		"one":                         {[]time.Duration{time.Hour}, []string{"stop"}},
		"two at once":                 {[]time.Duration{time.Hour, 0}, []string{"stop"}},
		"the last moment of the same": {[]time.Duration{0, 199 * ms}, []string{"stop"}},
		"a second one":                {[]time.Duration{0, 200 * ms}, []string{"stop", "hurry"}},
		"counted from the first":      {[]time.Duration{0, 150 * ms, 150 * ms}, []string{"stop", "hurry"}},
		"a third one":                 {[]time.Duration{0, time.Second, time.Second}, []string{"stop", "hurry"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var got []string
				note := func(what string) func() { return func() { got = append(got, what) } }
				signals := make(chan os.Signal, len(test.pauses))
				go watchSignals(signals, t.Context().Done(), slog.New(slog.DiscardHandler), note("stop"), note("hurry"))
				for _, pause := range test.pauses {
					time.Sleep(pause)
					signals <- os.Interrupt
					synctest.Wait()
				}
				if !slices.Equal(got, test.want) {
					t.Errorf("got %v, want %v", got, test.want)
				}
			})
		})
	}
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
