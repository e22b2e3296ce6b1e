package archive

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/klauspost/compress/zstd"
)

// spool sorts the sections of each hour by shard into a temporary file. Shards share segments but are replayed at different times,
// so each would otherwise read every index again. Like the indexes, the file is not encrypted. It is safe for concurrent use.
type spool struct {
	history *History
	shards  map[uint32]bool
	hours   map[*hour]*spooledHour
	encoder *zstd.Encoder
	decoder *zstd.Decoder

	file     *os.File
	isLinked bool
	size     atomic.Int64
}

type spooledHour struct {
	// mu is held while the hour's indexes are read. byShard is nil until that has succeeded.
	mu       sync.Mutex
	byShard  map[uint32]extent
	problems []Problem
}

type locatedSection struct {
	storedSection
	Segment    string
	DataStart  int64
	Encryption Encryption
}

func newSpool(c *Catalog, steps []Step, tempDir string) (*spool, error) {
	file, err := os.CreateTemp(tempDir, "carillon-sections-")
	if err != nil {
		return nil, fmt.Errorf("create a temporary file: %w", err)
	}
	s := &spool{history: c.History, shards: map[uint32]bool{}, hours: map[*hour]*spooledHour{}, file: file}
	s.isLinked = os.Remove(file.Name()) != nil // so that a crash leaves nothing behind, except on Windows
	// These fail only for invalid options, and start no goroutines.
	s.encoder, _ = zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	s.decoder, _ = zstd.NewReader(nil)
	for _, step := range steps {
		s.shards[step.Shard] = true
	}
	for _, hr := range c.hours {
		s.hours[hr] = &spooledHour{}
	}
	return s, nil
}

func (s *spool) close() error {
	err := s.file.Close()
	if s.isLinked {
		err = errors.Join(err, os.Remove(s.file.Name()))
	}
	return err
}

// sectionsOf returns a shard's sections in an hour, in order of After, and the hour's unusable files.
func (s *spool) sectionsOf(ctx context.Context, hr *hour, shard uint32) (sections []locatedSection, _ []Problem, err error) {
	spooled := s.hours[hr]
	if err := s.load(ctx, hr, spooled); err != nil {
		return nil, nil, err
	}
	if at, ok := spooled.byShard[shard]; ok {
		if sections, err = s.read(at); err != nil {
			return nil, nil, fmt.Errorf("read a temporary file: %w", err)
		}
	}
	return sections, spooled.problems, nil
}

func (s *spool) load(ctx context.Context, hr *hour, into *spooledHour) (err error) {
	into.mu.Lock()
	defer into.mu.Unlock()
	if into.byShard != nil {
		return nil
	}
	byShard := map[uint32][]locatedSection{}
	into.problems, err = s.history.readIndexes(ctx, hr, func(index *segmentIndex) error {
		for _, section := range index.Sections {
			list := byShard[section.Shard]
			switch n := len(list) - 1; {
			case !s.shards[section.Shard]:
			case n >= 0 && section.After == section.Last && list[n].After == section.After && list[n].Last == section.Last &&
				list[n].ShardHistory == section.ShardHistory:
				list[n].CoveredMS = max(list[n].CoveredMS, section.CoveredMS) // an idle shard takes little memory
			default:
				section.Base = ""
				byShard[section.Shard] = append(list, locatedSection{section, index.name, index.dataStart, index.Encryption})
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	extents := map[uint32]extent{}
	for shard, list := range byShard {
		slices.SortFunc(list, func(a, b locatedSection) int {
			return cmp.Or(cmp.Compare(a.After, b.After), cmp.Compare(a.Segment, b.Segment))
		})
		if extents[shard], err = s.write(list); err != nil {
			return fmt.Errorf("write a temporary file: %w", err)
		}
	}
	into.byShard = extents
	return nil
}

func (s *spool) write(sections []locatedSection) (extent, error) {
	plain, _ := json.Marshal(sections) // the package's types cannot fail
	stored := s.encoder.EncodeAll(plain, nil)
	size := int64(len(stored))
	at := extent{Offset: s.size.Add(size) - size, Size: size}
	_, err := s.file.WriteAt(stored, at.Offset)
	return at, err
}

func (s *spool) read(at extent) (sections []locatedSection, err error) {
	stored, err := io.ReadAll(io.NewSectionReader(s.file, at.Offset, at.Size))
	if err != nil {
		return nil, err
	}
	plain, err := s.decoder.DecodeAll(stored, nil)
	if err == nil {
		err = json.Unmarshal(plain, &sections)
	}
	return sections, err
}
