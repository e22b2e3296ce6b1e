// Package archive writes and reads backups in an objstore.Location. The carillon backup commands and a node's archiver call it, and
// docs/reference/backup-format.md specifies its files.
//
// A full backup has one file for each shard, one for the control records, and a manifest with the size and checksum of each. The
// manifest is written last and atomically, so a backup is complete exactly if it has one. See Create and Open.
//
// A Continuous archive has one History for each life of a cluster. A history holds bases, which are snapshots of single shards, and
// segments. A segment has the log entries that one node's leaders have applied since its previous segment, and proves that nothing
// else was acknowledged up to a time. A Catalog joins these into the times that can be restored:
//
//	shard 1   base----------------seal
//	shard 2                       |-----base-------------------->
//	shard 3                       |-------base----    base------>
//	times     |-----------------------------------|gap|--------->
//
// Bases and the files of full backups are streamed through buffers of a fixed size, and a segment is built in memory. A Writer or
// SegmentWriter belongs to one goroutine. The other types are safe for concurrent use, and no goroutine outlives a call.
//
// The package is not stable: any release may change it.
package archive
