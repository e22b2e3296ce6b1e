package archive

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"sync"
)

const (
	// A batch of sections is fetched at once. It has at least one, and otherwise at most these many sections and bytes.
	batchSections = 2 * concurrentReads
	batchBytes    = 8 << 20
	// maxCachedSections bounds the indexes that a Log remembers, to about 50 MB.
	maxCachedSections = 200_000
)

// LogEntry is an entry that was read from an archive.
type LogEntry struct {
	// Entry.Data belongs to the caller.
	Entry
	// Object names the segment that it was read from.
	Object string
	// Chain, if set, is the hash chain that the shard must have after applying the entry.
	Chain *uint64
}

// Log reads the entries of some shards. It remembers the indexes of the hours that it has read, because shards share segments.
type Log struct {
	catalog *Catalog
	shards  map[uint32]bool

	mu     sync.Mutex
	hours  map[*hour]*hourSections
	cached int
}

type hourSections struct {
	// byShard has the sections that hold entries, in order of After.
	byShard  map[uint32][]locatedSection
	problems []Problem
}

type locatedSection struct {
	storedSection
	segment    string
	dataStart  int64
	encryption Encryption
}

// Log returns a reader for the shards of some steps.
func (c *Catalog) Log(steps []Step) *Log {
	l := &Log{catalog: c, shards: map[uint32]bool{}, hours: map[*hour]*hourSections{}}
	for _, s := range steps {
		l.shards[s.Shard] = true
	}
	return l
}

// Read calls fn for the entries from s.After+1 to s.Through in order, and stops at its first error. Unless the step has a Seal, it
// also stops once it has passed every entry that was acknowledged at untilMS. It may pass later ones too, which fn must recognize
// by their time stamps.
func (l *Log) Read(ctx context.Context, s Step, untilMS int64, fn func(LogEntry) error) error {
	r := logReader{history: l.catalog.History, step: s, untilMS: untilMS, fn: fn, position: s.After}
	for !r.isDone() {
		before := r.position
		var problems []Problem
		// Clock skew can put later entries into an earlier hour.
		for _, hr := range l.catalog.hours {
			if r.isDone() || !slices.ContainsFunc(hr.Runs, r.continuesWith) {
				continue
			}
			sections, err := l.sectionsOf(ctx, hr)
			if err != nil {
				return err
			}
			if err := r.readSections(ctx, sections.byShard[s.Shard]); err != nil {
				return err
			}
			problems = append(problems, sections.problems...)
		}
		if r.position == before {
			return damaged("no segment has entry %d of shard %d%s", before+1, s.Shard, quote(problems))
		}
	}
	return nil
}

func (l *Log) sectionsOf(ctx context.Context, hr *hour) (_ *hourSections, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if sections := l.hours[hr]; sections != nil {
		return sections, nil
	}
	if l.cached > maxCachedSections {
		l.hours, l.cached = map[*hour]*hourSections{}, 0
	}
	sections := &hourSections{byShard: map[uint32][]locatedSection{}}
	sections.problems, err = l.catalog.History.readIndexes(ctx, hr, func(index *segmentIndex) error {
		for _, s := range index.Sections {
			if s.Last > s.After && l.shards[s.Shard] {
				s.Base = ""
				sections.byShard[s.Shard] = append(sections.byShard[s.Shard], locatedSection{s, index.name, index.dataStart, index.Encryption})
				l.cached++
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, list := range sections.byShard {
		slices.SortFunc(list, func(a, b locatedSection) int {
			return cmp.Or(cmp.Compare(a.After, b.After), cmp.Compare(a.segment, b.segment))
		})
	}
	l.hours[hr] = sections
	return sections, nil
}

// logReader is one call of Log.Read.
type logReader struct {
	history *History
	step    Step
	untilMS int64
	fn      func(LogEntry) error

	// position is the index of the last entry that was passed to fn, and coveredMS the time that this covers.
	position  uint64
	coveredMS int64
	// chains has the sections of the current hour that state a hash chain, by their last index.
	chains map[uint64]*locatedSection
}

func (r *logReader) isDone() bool {
	return r.position >= r.step.Through || r.step.Seal == nil && r.coveredMS > r.untilMS
}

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
		if s.ShardHistory != r.step.ShardHistory || s.Last <= r.position || s.After >= r.step.Through {
			continue
		}
		if s.Chain != nil {
			if other := r.chains[s.Last]; other != nil && *other.Chain != *s.Chain {
				return nil, damaged("%s and %s disagree about entry %d of shard %d",
					r.history.path(other.segment), r.history.path(s.segment), s.Last, s.Shard)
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
		fetches.Go(func() { stored[i], errs[i] = r.history.readPart(ctx, s.segment, s.dataStart, s.Data) })
	}
	fetches.Wait()
	for i := 0; i < len(batch) && !r.isDone(); i++ {
		if err := cmp.Or(ctx.Err(), errs[i]); err != nil {
			return err
		}
		if err := r.readSection(batch[i], stored[i]); err != nil {
			return err
		}
		r.coveredMS = max(r.coveredMS, batch[i].CoveredMS)
	}
	return nil
}

func (r *logReader) readSection(s *locatedSection, stored []byte) error {
	h, index := r.history, s.After
	object := h.path(s.segment)
	return content{s.encryption, h.sectionHeader(s.segment, s.Section), s.Last - s.After}.readBytes(object, stored, h.archive.keys,
		func(in *fields) (err error) {
			index++
			e := LogEntry{Entry: Entry{Index: index}, Object: object}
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
