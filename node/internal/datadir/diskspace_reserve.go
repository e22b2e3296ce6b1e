package datadir

// AutomaticReserve is the value of SpaceConfig.ReserveBytes that derives the reserve from the size of the file system.
const AutomaticReserve = -1

const (
	// The automatic reserve is 2 % of the file system within these bounds. The lower one holds the write-ahead logs, the raft logs
	// and the output of running compactions. The upper one keeps a large disk that is shared with other programs usable.
	minAutomaticReserve = 1 << 30
	maxAutomaticReserve = 8 << 30
)

// reserveOf returns the reserve in bytes for a file system of total bytes. An automatic reserve never exceeds a tenth of it.
func reserveOf(configured int64, total uint64) uint64 {
	if configured != AutomaticReserve {
		return uint64(configured)
	}
	return min(max(total/50, minAutomaticReserve), maxAutomaticReserve, total/10)
}

// resumeAt returns the free space at which new work is accepted again. The margin keeps the files that a compaction writes and
// deletes from switching admission on and off.
func resumeAt(reserve uint64) uint64 { return reserve + reserve/4 }
