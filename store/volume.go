package store

import "github.com/cockroachdb/pebble/v2/vfs"

// fullSizeVolume is the smallest volume that the default sizes of logs and compactions suit. They then take a few percent of it.
const fullSizeVolume = 8 << 30

// Volume is the size in bytes of the file system that holds a store, or 0 if it is unknown.
type Volume uint64

// Scale shrinks a disk budget in proportion if the volume is below 8 GiB, but to no less than 1/64.
func (v Volume) Scale(bytes uint64) uint64 {
	if v == 0 || v >= fullSizeVolume {
		return bytes
	}
	return uint64(float64(bytes) * max(float64(v)/fullSizeVolume, 1.0/64))
}

// volumeOf returns the volume of a directory, which need not exist yet if its parent does.
func volumeOf(fs vfs.FS, dir string) Volume {
	for _, path := range []string{dir, fs.PathDir(dir)} {
		if usage, err := fs.GetDiskUsage(path); err == nil {
			return Volume(usage.TotalBytes)
		}
	}
	return 0
}

// fitMemTables shrinks the memtables on a small volume, because Pebble keeps about five write-ahead logs of their size.
func (o *Options) fitMemTables(v Volume) {
	if most := v.Scale(defaultMemTableBytes); most < min(o.MemTableBytes, defaultMemTableBytes) {
		o.Logger.Info("using smaller memtables, so that the write-ahead log fits the volume", "volume_bytes", uint64(v), "memtable_bytes", most)
		o.MemTableBytes = most
	}
}
