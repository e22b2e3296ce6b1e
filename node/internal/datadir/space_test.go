package datadir

import (
	"errors"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/base/nodeerr"
)

func TestAStartNeedsSixteenMiBOfFreeSpace(t *testing.T) {
	for _, disk := range []struct {
		free, total uint64
		want        error
	}{
		{16 << 20, 1 << 30, nil}, {16<<20 - 1, 1 << 30, nodeerr.ErrStorageFailed}, {0, 1 << 30, nodeerr.ErrStorageFailed}, {0, 0, nil},
	} {
		if err := requireFreeSpace("data", disk.free, disk.total); !errors.Is(err, disk.want) {
			t.Errorf("%d of %d bytes free: %v, want %v", disk.free, disk.total, err, disk.want)
		}
	}
}
