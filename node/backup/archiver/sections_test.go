package archiver

import (
	"testing"

	"github.com/carillon-scheduler/carillon/backup/archive"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestASealIsNeverDatedInTheFuture(t *testing.T) {
	const nowMS = 1000
	for _, c := range []struct{ shardClockMS, stampMS, want int64 }{{900, 100, 900}, {5000, 900, 900}, {5000, 5000, nowMS}} {
		data, err := (&storagev1.Entry{StampMs: c.stampMS}).MarshalVT()
		if err != nil {
			t.Fatal(err)
		}
		if got := sealTime(&storagev1.Seal{Index: 7, AtMs: c.shardClockMS}, []archive.Entry{{Index: 7, Data: data}}, nowMS); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
