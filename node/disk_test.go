package node

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
)

func TestDiskReserveLimits(t *testing.T) {
	const outOfRange = "disk-reserve-bytes: must be between 0 and 17592186044416"
	for bytes, want := range map[int64]string{-2: outOfRange, -1: "<nil>", 0: "<nil>", 1 << 44: "<nil>", 1<<44 + 1: outOfRange} {
		config := DefaultConfig()
		config.Logger, config.DiskReserveBytes = slog.New(slog.DiscardHandler), bytes
		if got := fmt.Sprint(config.Validate()); !strings.HasPrefix(got, want) {
			t.Errorf("%d bytes: %s, want %s", bytes, got, want)
		}
	}
}
