package query

import (
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
)

// idleSkipper is a reader that does not scan the leases or the ready rows of a shard that has none. Such a scan would step over the
// tombstone of every execution that has finished since the last compaction. A scan must stay within one kind of row.
type idleSkipper struct {
	rows.Reader
	hasLeases, hasReady bool
}

func skipIdle(r rows.Reader) rows.Reader {
	meta := rows.ReadMeta(r)
	return idleSkipper{r, meta.Leased > 0, meta.Ready > 0}
}

func (r idleSkipper) Scan(start, end []byte, fn func(key, value []byte) bool) {
	if start[0] == keys.KindLeased && !r.hasLeases || start[0] == keys.KindReady && !r.hasReady {
		return
	}
	r.Reader.Scan(start, end, fn)
}
