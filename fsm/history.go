package fsm

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// BeginHistory makes a shard that may have lost part of its log continue its fencing and
// incarnation numbers above floor, invalidates the cursors into its events, and revokes its
// permits. It must be called for every shard of the cluster.
//
// The caller passes the time in microseconds, which exceeds every number issued before
// because a shard issues fewer than a million a second. No Machine may be open on s.
func BeginHistory(s State, floor uint64) {
	meta := ReadMeta(s)
	floor = max(floor, meta.Fencing, meta.Incarnation)
	meta.Fencing, meta.Incarnation, meta.History = floor, floor, floor
	s.Set(MetaKey(), mustEncode(meta.MarshalVT()))
	revokePermits(s)
}

// revokePermits makes the shares of all limits be granted again. Each shard may have lost a
// different part of its log. A shard would ignore the grants of a coordinator that is behind
// it, and a coordinator would never repeat a grant that a shard has confirmed and then lost.
// Token buckets are kept, so that a rate limit remembers its last start.
func revokePermits(s State) {
	var revoked []row
	ScanPermits(s, func(p PermitRef) bool {
		none := &storagev1.Permits{Era: p.Permits.Era, Bucket: p.Permits.Bucket}
		revoked = append(revoked, row{PermitKey(p.Of, p.Name), mustEncode(none.MarshalVT())})
		return true
	})
	for _, r := range revoked {
		s.Set(r.key, r.value)
	}
	grants := []byte{KindPermit, permitGrants}
	s.DeleteRange(grants, PrefixEnd(grants))
}
