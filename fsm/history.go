package fsm

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// BeginHistory makes a shard that may have lost part of its log continue its fencing and
// incarnation numbers above floor, and invalidates the cursors into its events. The
// caller passes the time in microseconds, which exceeds every number issued before
// because a shard issues fewer than a million a second. No Machine may be open on s.
func BeginHistory(s State, floor uint64) {
	meta := &storagev1.Meta{Level: 1}
	if value, ok := s.Get(MetaKey()); ok {
		mustDecode(MetaKey(), value, meta.UnmarshalVT)
	}
	floor = max(floor, meta.Fencing, meta.Incarnation)
	meta.Fencing, meta.Incarnation, meta.History = floor, floor, floor
	s.Set(MetaKey(), mustEncode(meta.MarshalVT()))
}
