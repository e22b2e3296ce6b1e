package keys

import "encoding/binary"

// logPageSuffix is the length of what a page's key adds to the key of its index.
const logPageSuffix = 8 + 8

// LogIndex returns the key of an execution's log index, which also starts the keys of its pages.
func LogIndex(id *Identity) []byte { return OfExecution(KindAttemptLog, id) }

// LogPage returns the key of a page in the log of one delivery.
func LogPage(index []byte, fencing, page uint64) []byte {
	key := append(make([]byte, 0, len(index)+logPageSuffix), index...)
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(key, fencing), page)
}

// ParseLog reads the key of a log index or of a page.
func ParseLog(key []byte) (id Identity, isPage, ok bool) {
	k := Read(key, KindAttemptLog)
	id, char := k.ident()
	if isPage = !k.End(); isPage {
		k.take(logPageSuffix)
	}
	_, ok = CharKind(char)
	return id, isPage, ok && k.End()
}
