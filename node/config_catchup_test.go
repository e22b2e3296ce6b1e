package node

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
)

func TestCatchUpSettingsAreLimited(t *testing.T) {
	for _, c := range []struct {
		rate, logBytes int64
		want           string
	}{
		{0, 0, "<nil>"},
		{2 << 20, 1 << 20, "<nil>"},
		{16 << 30, 1 << 40, "<nil>"},
		{2<<20 - 1, 0, "snapshot-rate-bytes: must be between"},
		{16<<30 + 1, 0, "snapshot-rate-bytes: must be between"},
		{-1, 0, "snapshot-rate-bytes: must be between"},
		{0, 1<<20 - 1, "catch-up-log-bytes: must be between"},
		{0, 1<<40 + 1, "catch-up-log-bytes: must be between"},
		{0, -1, "catch-up-log-bytes: must be between"},
	} {
		config := DefaultConfig()
		config.Logger = slog.New(slog.DiscardHandler)
		config.SnapshotRateBytes, config.CatchUpLogBytes = c.rate, c.logBytes
		if got := fmt.Sprint(config.Validate()); !strings.Contains(got, c.want) {
			t.Errorf("rate %d, log %d: got %s, want %s", c.rate, c.logBytes, got, c.want)
		}
	}
}
