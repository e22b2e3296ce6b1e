package archiver

import (
	"cmp"
	"errors"
	"slices"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/replica"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// segmentBytes bounds the entries of a segment before compression, except that its last entry may exceed it.
	segmentBytes = 32 << 20
	// entryOverhead is the memory that an entry takes besides its data.
	entryOverhead = 64
)

// sectionReader fills one segment with entries from one snapshot of the store.
type sectionReader struct {
	*shared
	barriers *barriers
	writer   *archive.SegmentWriter
	// budget is the number of bytes that the segment can still take, and hasMore is true if that was too few.
	budget  int
	hasMore bool
}

// storedShard is a replica in a snapshot of the store.
type storedShard struct {
	id   uint32
	log  replica.StoredLog
	meta *storagev1.Meta
}

// openShard returns a shard's replica in source, or nil if there is none.
func openShard(source store.Source, id uint32) (*storedShard, error) {
	log, ok, err := replica.OpenStoredLog(source, id)
	if err != nil || !ok {
		return nil, err
	}
	s, r := &storedShard{id: id, log: log}, store.NewReader(source, id)
	err = shard.Decode(id, r, func(r rows.Reader) error {
		s.meta = rows.ReadMeta(r)
		return nil
	})
	if err = cmp.Or(r.Err(), err); err != nil {
		return nil, err
	}
	return s, nil
}

// checksumOf returns the checksum of an applied entry, or 0 if the log does not have it.
func (s *storedShard) checksumOf(index uint64) (checksum uint32, err error) {
	if index <= s.log.Truncated {
		return 0, nil
	}
	err = s.log.Scan(index-1, func(_, term uint64, kind byte, data []byte) bool {
		checksum = archive.Entry{Term: term, Type: kind, Data: data}.Checksum()
		return false
	})
	return checksum, err
}

// backlog is the part of a shard's log that follows the index after.
type backlog struct {
	*storedShard
	after uint64
	base  string
}

// addAll adds a section for each shard, and returns what the archive will then have. A shard that cannot be read does not keep the
// others out. The smallest backlogs go first, so that each shard gets an equal share of the budget and the largest get what is left.
func (r *sectionReader) addAll(shards []uint32) (added map[uint32]progress, err error) {
	if len(shards) == 0 {
		return nil, nil
	}
	snapshot, err := r.Local.Engine.NewSnapshot()
	if err != nil {
		return nil, err
	}
	var backlogs []backlog
	var errs []error
	for _, id := range shards {
		s, err := openShard(snapshot, id)
		if errs = append(errs, err); s == nil {
			continue
		}
		if b, ok := r.backlogOf(s); ok {
			backlogs = append(backlogs, b)
		}
	}
	slices.SortFunc(backlogs, func(a, b backlog) int { return cmp.Compare(a.log.Applied-a.after, b.log.Applied-b.after) })
	added = map[uint32]progress{}
	for i, b := range backlogs {
		if r.budget <= 0 {
			r.hasMore = true
			break
		}
		section, err := r.add(b, r.budget/(len(backlogs)-i))
		if errs = append(errs, err); err == nil {
			added[b.id] = progressOfSection(section)
		}
	}
	return added, errors.Join(cmp.Or(errs...), snapshot.Close())
}

// backlogOf decides where a shard's section begins. If the log cannot continue the archive's, it begins a new run, for which
// baseUploader then takes a base.
func (r *sectionReader) backlogOf(s *storedShard) (_ backlog, ok bool) {
	p := r.ledger.of(s.id)
	if p.shardHistory != s.meta.GetHistory() {
		p = progress{}
	}
	b := backlog{storedShard: s, after: p.last, base: p.base.name}
	switch {
	case p.last > s.log.Applied: // another node has become the leader
		return b, false
	case p.last != 0 && p.last >= s.log.Truncated:
	case p.last == 0 && s.meta.GetBirth() != nil: // the parent's seal may lead here
		b.after = s.log.Truncated
	case s.meta.GetSeal() != nil:
		r.ledger.abandon(s.id)
		return b, false
	default:
		b.after = s.log.Applied
		r.Local.Host.Archived(s.id, b.after) // a dropped hold must resume before the upload
	}
	return b, true
}

// add adds about share bytes of a backlog, and at least one entry.
func (r *sectionReader) add(b backlog, share int) (archive.Section, error) {
	var entries []archive.Entry
	size := 0
	err := b.log.Scan(b.after, func(index, term uint64, kind byte, data []byte) bool {
		entries = append(entries, archive.Entry{Index: index, Term: term, Type: kind, Data: data})
		size += len(data) + entryOverhead
		return size < share
	})
	if err != nil {
		return archive.Section{}, err
	}
	s := archive.Section{Shard: b.id, ShardHistory: b.meta.GetHistory(), After: b.after, Last: b.after + uint64(len(entries)), Base: b.base}
	if len(entries) > 0 {
		s.ReadMS = r.Local.Clock.Now()
	}
	if s.Last == b.log.Applied {
		s.Chain = &b.log.Chain
	}
	if proof := r.barriers.of(b.id); proof.index <= s.Last {
		s.CoveredMS = proof.timeMS
	}
	if seal, split := b.meta.GetSeal(), b.meta.GetSplit(); seal != nil && seal.Index <= s.Last {
		s.Seal = &archive.Seal{
			Index: seal.Index, TimeMS: sealTime(seal, entries, r.Local.Clock.Now()),
			Heir: split.Heir, Other: split.Other, Pivot: uint16(split.Pivot), MapVersion: split.MapVersion,
		}
	}
	if err := r.writer.AddSection(s, entries); err != nil {
		return s, err
	}
	r.budget, r.hasMore = r.budget-size, r.hasMore || s.Last < b.log.Applied
	return s, nil
}

// sealTime returns when a shard was sealed. The seal records the shard's clock, which stays in the future after one entry from a clock
// that was ahead. Until that time, a restore would use the parent and omit everything that its children have acknowledged.
func sealTime(seal *storagev1.Seal, entries []archive.Entry, nowMS int64) int64 {
	if seal.AtMs <= nowMS {
		return seal.AtMs
	}
	for _, e := range entries {
		if e.Index != seal.Index {
			continue
		}
		if stampMS, ok := replica.StampOf(e.Type, e.Data); ok {
			return min(stampMS, nowMS)
		}
	}
	return nowMS
}
