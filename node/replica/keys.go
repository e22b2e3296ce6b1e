package replica

import (
	"encoding/binary"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/store"
)

// rowKey is the key of a shard's single row of kind.
func rowKey(shard uint32, kind byte) []byte {
	return store.AppendKey(make([]byte, 0, 5), shard, []byte{kind})
}

// kindAt is the offset of the kind byte in a row's key, after the shard number.
const kindAt = 4

// logKeyLen is the length of a log row's key: shard, kind, index.
const logKeyLen = 13

// logKey is the key of the log row at index.
func logKey(shard uint32, index uint64) []byte {
	key := append(binary.BigEndian.AppendUint32(make([]byte, 0, logKeyLen), shard), keys.KindLog)
	return binary.BigEndian.AppendUint64(key, index)
}

// logKeyEnd is the end of the span of log rows, exclusive.
func logKeyEnd(shard uint32) []byte {
	return rowKey(shard, keys.KindLog+1)
}
