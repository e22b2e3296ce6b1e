package fsm

import "bytes"

// storedMessage is a pointer to a message that is stored in rows.
type storedMessage[T any] interface {
	*T
	UnmarshalVT([]byte) error
}

// getRow returns a decoded copy of the row at key, or nil if there is none.
func getRow[T any, P storedMessage[T]](r Reader, key []byte) P {
	value, ok := r.Get(key)
	if !ok {
		return nil
	}
	m := P(new(T))
	mustDecode(key, value, m.UnmarshalVT)
	return m
}

// eachRow calls fn with a decoded copy of each row whose key starts with prefix.
func eachRow[T any, P storedMessage[T]](r Reader, prefix []byte, fn func(P)) {
	scanUnder(r, prefix, func(key, value []byte) bool {
		m := P(new(T))
		mustDecode(key, value, m.UnmarshalVT)
		fn(m)
		return true
	})
}

// scanUnder calls fn for the rows whose keys start with prefix until it returns false.
func scanUnder(r Reader, prefix []byte, fn func(key, value []byte) bool) {
	r.Scan(prefix, PrefixEnd(prefix), fn)
}

// scanKind calls fn for the rows of a kind until it returns false.
func scanKind(r Reader, kind byte, fn func(key, value []byte) bool) {
	r.Scan([]byte{kind}, []byte{kind + 1}, fn)
}

// firstIn returns a copy of the first row in [start, end).
func firstIn(r Reader, start, end []byte) (key, value []byte) {
	r.Scan(start, end, func(k, v []byte) bool {
		key, value = bytes.Clone(k), bytes.Clone(v)
		return false
	})
	return key, value
}
