package archive

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"
	"sync"
)

const (
	// A batch of sections is fetched at once. It has at least one, and otherwise at most these many sections and bytes.
	batchSections = 2 * concurrentReads
	batchBytes    = 8 << 20
)

// LogEntry is an entry that was read from an archive.
type LogEntry struct {
	// Entry.Data belongs to the caller.
	Entry
	// Object names the segment that it was read from.
	Object string
	// Chain, if set, is the hash chain that the shard must have after applying the entry.
	Chain *uint64
	// ReadMS is that of its section.
	ReadMS int64
}

// Log reads the entries of some shards. It is safe for concurrent use.
type Log struct {
	catalog *Catalog
	spool   *spool
}

// Log returns a reader for the shards of some steps, which must be closed. It keeps a temporary file in tempDir, or in the system's
// directory if that is empty.
func (c *Catalog) Log(steps []Step, tempDir string) (*Log, error) {
	s, err := newSpool(c, steps, tempDir)
	if err != nil {
		return nil, err
	}
	return &Log{c, s}, nil
}

// Close removes the temporary file.
func (l *Log) Close() error { return l.spool.close() }

// Read calls fn for the entries from s.After+1 to s.Through in order, and stops at its first error.
func (l *Log) Read(ctx context.Context, s Step, fn func(LogEntry) error) error {
	r := logReader{history: l.catalog.History, step: s, fn: fn, position: s.After}
	for !r.isDone() {
		before := r.position
		var problems []Problem
		// Clock skew can put later entries into an earlier hour.
		for _, hr := range l.catalog.hours {
			if r.isDone() || !slices.ContainsFunc(hr.Runs, r.continuesWith) {
				continue
			}
			sections, unusable, err := l.spool.sectionsOf(ctx, hr, s.Shard)
			if err != nil {
				return err
			}
			if err := r.readSections(ctx, sections); err != nil {
				return err
			}
			problems = append(problems, unusable...)
		}
		if r.position == before {
			return damaged("no segment has entry %d of shard %d%s", before+1, s.Shard, quote(problems))
		}
	}
	return nil
}

// Until shortens a step to the end of the section that covers the earliest time after untilMS. The result has every entry that was
// acknowledged by untilMS, and may have later ones.
func (l *Log) Until(ctx context.Context, s Step, untilMS int64) (Step, error) {
	isOwn := func(r run) bool { return r.Shard == s.Shard && r.ShardHistory == s.ShardHistory }
	least := s.After
	for _, hr := range l.catalog.hours {
		for _, r := range hr.Runs {
			if isOwn(r) && r.CoveredMS != 0 && r.CoveredMS <= untilMS {
				least = max(least, min(r.Last, s.Through))
			}
		}
	}
	var first *hour
	coveredMS, last := int64(math.MaxInt64), s.Through
	isBetter := func(r run) bool {
		return isOwn(r) && r.Last >= least && r.CoveredMS > untilMS &&
			cmp.Or(cmp.Compare(r.CoveredMS, coveredMS), cmp.Compare(r.Last, last)) < 0
	}
	for _, hr := range l.catalog.hours {
		for _, r := range hr.Runs {
			if isBetter(r) {
				first, coveredMS, last = hr, r.CoveredMS, r.Last
			}
		}
	}
	if first == nil {
		return s, nil
	}
	sections, _, err := l.spool.sectionsOf(ctx, first, s.Shard)
	for _, section := range sections {
		if r := section.run(); isBetter(r) {
			coveredMS, last = r.CoveredMS, r.Last
		}
	}
	s.Through = min(s.Through, last)
	return s, err
}

// logReader is one call of Log.Read.
type logReader struct {
	history *History
	step    Step
	fn      func(LogEntry) error

	// position is the index of the last entry that was passed to fn.
	position uint64
	// chains has the sections of the current hour that state a hash chain, by their last index.
	chains map[uint64]*locatedSection
}

func (r *logReader) isDone() bool { return r.position >= r.step.Through }

func (r *logReader) continuesWith(candidate run) bool {
	return candidate.Shard == r.step.Shard && candidate.ShardHistory == r.step.ShardHistory &&
		candidate.After <= r.position && r.position < candidate.Last
}

// readSections passes on the entries of the sections that follow the position without a hole.
func (r *logReader) readSections(ctx context.Context, sections []locatedSection) error {
	needed, err := r.choose(sections)
	for err == nil && len(needed) > 0 && !r.isDone() {
		n, size := 1, needed[0].Data.Size
		for ; n < min(len(needed), batchSections) && size+needed[n].Data.Size <= batchBytes; n++ {
			size += needed[n].Data.Size
		}
		err, needed = r.readBatch(ctx, needed[:n]), needed[n:]
	}
	return err
}

// choose returns the sections that add entries, and notes the hash chains of all. Overlapping sections must agree on them.
func (r *logReader) choose(sections []locatedSection) (needed []*locatedSection, err error) {
	r.chains = map[uint64]*locatedSection{}
	position := r.position
	for i := range sections {
		s := &sections[i]
		if s.ShardHistory != r.step.ShardHistory || s.Last <= max(s.After, r.position) || s.After >= r.step.Through {
			continue
		}
		if s.Chain != nil {
			if other := r.chains[s.Last]; other != nil && *other.Chain != *s.Chain {
				return nil, damaged("%s and %s disagree about entry %d of shard %d",
					r.history.path(other.Segment), r.history.path(s.Segment), s.Last, s.Shard)
			}
			r.chains[s.Last] = s
		}
		if s.After <= position && position < s.Last {
			needed, position = append(needed, s), s.Last
		}
	}
	return needed, nil
}

func (r *logReader) readBatch(ctx context.Context, batch []*locatedSection) error {
	// A section's error counts only if it is reached.
	stored, errs := make([][]byte, len(batch)), make([]error, len(batch))
	var fetches sync.WaitGroup
	for i, s := range batch {
		fetches.Go(func() { stored[i], errs[i] = r.history.readPart(ctx, s.Segment, s.DataStart, s.Data) })
	}
	fetches.Wait()
	for i := 0; i < len(batch) && !r.isDone(); i++ {
		if err := cmp.Or(ctx.Err(), errs[i]); err != nil {
			return err
		}
		if err := r.readSection(batch[i], stored[i]); err != nil {
			return err
		}
	}
	return nil
}

func (r *logReader) readSection(s *locatedSection, stored []byte) error {
	h, index := r.history, s.After
	object := h.path(s.Segment)
	return content{s.Encryption, h.sectionHeader(s.Segment, s.Section), s.Last - s.After}.readBytes(object, stored, h.archive.keys,
		func(in *fields) (err error) {
			index++
			e := LogEntry{Entry: Entry{Index: index}, Object: object, ReadMS: s.ReadMS}
			if e.Term, err = binary.ReadUvarint(in); err != nil {
				return err
			}
			if e.Type, err = in.ReadByte(); err != nil {
				return err
			}
			if e.Data, err = in.next(nil); err != nil || index <= r.position || index > r.step.Through {
				return err
			}
			if stated := r.chains[index]; stated != nil {
				e.Chain = stated.Chain
			}
			r.position = index
			return fromCaller(r.fn(e))
		})
}
