package audit

import (
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// growingCluster shows only its first shards.
type growingCluster struct {
	*cluster
	count int
}

func (c *growingCluster) Shards() []uint32 { return c.cluster.Shards()[:c.count] }

func TestNodesThatStartedWithOneShardSpreadTheirRecordsOverLaterOnes(t *testing.T) {
	for range 64 { // each node chooses at random
		c := &growingCluster{newCluster(t), 1}
		w := newWriter(c, func(uint32) bool { return true })
		for ; c.count <= 2; c.count++ {
			if err := w.write(t.Context(), []*storagev1.AuditRecord{{Id: make([]byte, 16), AtMs: 1, ExpiresMs: 1 << 45}}); err != nil {
				t.Fatal(err)
			}
		}
		if c.last == 2 {
			return
		}
	}
	t.Error("every node writes to the first shard")
}
