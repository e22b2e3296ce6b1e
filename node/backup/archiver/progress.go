package archiver

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/backup/archive"
)

// progress is what the archive is known to have of one shard. Like a catalog, it joins a run of the log to a base within it:
//
//	          after      base.index                 last
//	log   . . . |------------|-----------------------|
//	time                   fromMS ---restorable--- coveredMS
type progress struct {
	shardHistory uint64
	run
	base baseRef
	seal sealRef
}

// run is the newest range of a shard's log without a hole. It is zero if there is none.
type run struct {
	after, last uint64
	// fromMS is the earliest time that the run can restore, or 0 while neither a base nor the parent's seal leads into it.
	fromMS, coveredMS int64
}

// baseRef describes a shard's newest base. It is zero if there is none.
type baseRef struct {
	name  string
	index uint64
	// fromMS is the earliest time that it can restore.
	fromMS int64
}

// sealRef describes a shard's seal. It is zero unless that is archived.
type sealRef struct {
	index       uint64
	timeMS      int64
	heir, other uint32
}

func progressOfBase(b archive.Base) progress {
	return progress{shardHistory: b.ShardHistory, base: baseRef{b.Name, b.Index, max(b.CoveredMS, b.ClockMS)}}
}

func progressOfSection(s archive.Section) progress {
	p := progress{shardHistory: s.ShardHistory, run: run{after: s.After, last: s.Last, coveredMS: s.CoveredMS}}
	if s.Seal != nil {
		p.seal = sealRef{s.Seal.Index, s.Seal.TimeMS, s.Seal.Heir, s.Seal.Other}
	}
	return p
}

// merge returns what is known if both are.
func (p progress) merge(q progress) progress {
	switch {
	case p.shardHistory > q.shardHistory:
		return p
	case p.shardHistory < q.shardHistory:
		p = progress{shardHistory: q.shardHistory}
	}
	switch {
	case q.after > p.last:
		p.run = q.run
	case q.last >= p.after:
		p.run = run{min(p.after, q.after), max(p.last, q.last), earliest(p.fromMS, q.fromMS), max(p.coveredMS, q.coveredMS)}
	}
	p.seal = cmp.Or(p.seal, q.seal)
	// A base that is still ahead of the log must not replace one that the log has just reached.
	p.anchor(p.base)
	p.anchor(q.base)
	if q.base.index > p.base.index || q.base.index == p.base.index && q.base.name > p.base.name {
		p.base = q.base
	}
	return p
}

// anchor makes the run restorable from a base, if that lies within it.
func (r *run) anchor(b baseRef) {
	if r.after <= b.index && b.index <= r.last {
		r.fromMS = earliest(r.fromMS, b.fromMS)
	}
}

// ofChildren returns what a shard's seal gives each of its children, if that can be replayed.
func (p progress) ofChildren() (_ progress, ok bool) {
	born := run{after: p.seal.index, last: p.seal.index, fromMS: max(p.seal.timeMS, p.fromMS), coveredMS: p.seal.timeMS}
	return progress{shardHistory: p.shardHistory, run: born}, p.seal.index != 0 && p.fromMS != 0
}

// awaitsBase reports whether the shard's log is being archived, but cannot be restored without a new base.
func (p progress) awaitsBase() bool { return p.fromMS == 0 && p.base.index < p.after }

func (r run) isRestorable(ms int64) bool { return r.fromMS != 0 && r.fromMS <= ms && ms <= r.coveredMS }

// earliest returns the earlier of two times, of which 0 means none.
func earliest(a, b int64) int64 {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}
