package archive

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"path"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/carillon-scheduler/carillon/shard"
)

// A segment is segmentMagic, the size of its index as four bytes, the compressed index, and then the parts that the index locates.
const (
	segmentMagic  = "carillon segment\n"
	preambleBytes = int64(len(segmentMagic) + 4)
	segmentSuffix = ".seg"
	// logFolder has a folder for each hour, which holds the segments of that hour.
	logFolder  = "log"
	hourLayout = "20060102T15Z"
	// firstReadBytes is enough for the index of most segments.
	firstReadBytes = 8 << 10
	// maxPartBytes bounds the memory for reading one section or control snapshot.
	maxPartBytes = 256 << 20
)

// Entry is a committed entry of a shard's raft log.
type Entry struct {
	Index, Term uint64
	// Type is the number of its raftpb.EntryType.
	Type byte
	Data []byte
}

// Checksum tells an entry from another one with the same index. It is never 0.
func (e Entry) Checksum() uint32 {
	head := append(binary.BigEndian.AppendUint64(nil, e.Term), e.Type)
	return max(1, crc32.Update(crc32.ChecksumIEEE(head), crc32.IEEETable, e.Data))
}

// Section describes the consecutive entries of one shard in a segment. A section without entries only extends the coverage.
type Section struct {
	Shard uint32 `json:"shard"`
	// ShardHistory is the history in the shard's meta row.
	ShardHistory uint64 `json:"shardHistory,string,omitempty"`
	// After is the index before the first entry, and Last that of the last.
	After uint64 `json:"after"`
	Last  uint64 `json:"last"`
	// CoveredMS is a time before which no entry after Last was acknowledged, or 0.
	CoveredMS int64 `json:"coveredMs,omitempty"`
	// ReadMS is a time by which all the entries had been written, or 0. A later time stamp is from a wrong clock.
	ReadMS int64 `json:"readMs,omitempty"`
	// Chain is the hash chain after Last, if the writer knew it.
	Chain *uint64 `json:"chain,string,omitempty"`
	// Seal is set if the shard was sealed at or before Last.
	Seal *Seal `json:"seal,omitempty"`
	// Base is the name of the shard's newest base as far as the writer knew, which reveals its loss.
	Base string `json:"base,omitempty"`
}

// Seal describes the entry that ended a shard, and began the logs of its children.
type Seal struct {
	Index  uint64 `json:"index"`
	TimeMS int64  `json:"timeMs"`
	// Heir, Other, Pivot and MapVersion are those of the split.
	Heir       uint32 `json:"heir"`
	Other      uint32 `json:"other"`
	Pivot      uint16 `json:"pivot"`
	MapVersion uint64 `json:"mapVersion"`
}

func (s *Seal) split(parent uint32) shard.Split {
	return shard.Split{Parent: parent, Heir: s.Heir, Other: s.Other, Pivot: s.Pivot, Version: s.MapVersion}
}

// extent locates a part of a segment. Its offset counts from the end of the index.
type extent struct {
	Offset int64  `json:"offset"`
	Size   int64  `json:"size"`
	SHA256 string `json:"sha256"`
}

type storedSection struct {
	Section
	// Checksum is that of the last entry, if there is one.
	Checksum uint32 `json:"checksum,omitempty"`
	Data     extent `json:"data,omitzero"`
}

func (s storedSection) run() run {
	return run{s.Shard, s.ShardHistory, s.After, s.Last, s.CoveredMS, s.Seal, s.Checksum}
}

// controlNote says which snapshot has the control records as of its segment's time.
type controlNote struct {
	// Snapshot names a segment. The other fields are set if that is this one.
	Snapshot string `json:"snapshot"`
	// Replaces is the writer's previous snapshot, which reveals its loss.
	Replaces string `json:"replaces,omitempty"`
	Map      []byte `json:"map,omitempty"`
	Records  uint64 `json:"records,omitempty"`
	Data     extent `json:"data,omitzero"`
}

// segmentIndex is the unencrypted description of a segment.
type segmentIndex struct {
	origin
	Encryption Encryption `json:"encryption"`
	Key        KeyID      `json:"key,omitempty"`
	// Previous is the writer's previous segment, which reveals its loss.
	Previous  string          `json:"previous,omitempty"`
	Sections  []storedSection `json:"sections,omitempty"`
	Control   *controlNote    `json:"control,omitempty"`
	DataBytes int64           `json:"dataBytes"`

	// name is relative to the history, and dataStart is the offset at which the index ends.
	name      string
	dataStart int64
}

func hourOf(ms int64) string { return time.UnixMilli(ms).UTC().Format(hourLayout) }

func segmentName(ms int64) string {
	return path.Join(logFolder, hourOf(ms), timedName(ms)+segmentSuffix)
}

// indexDecoder is safe for concurrent use, and starts no goroutines. It fails only for invalid options.
var indexDecoder, _ = zstd.NewReader(nil, zstd.WithDecoderMaxMemory(maxDocumentBytes))

// readIndex reads and checks the index of a segment.
func (h *History) readIndex(ctx context.Context, name string) (*segmentIndex, error) {
	object := h.path(name)
	head, err := h.readRange(ctx, name, 0, firstReadBytes)
	if err != nil {
		return nil, err
	}
	if int64(len(head)) < preambleBytes || !bytes.HasPrefix(head, []byte(segmentMagic)) {
		return nil, damaged("%s is not a segment of a Carillon archive", object)
	}
	end := preambleBytes + int64(binary.BigEndian.Uint32(head[len(segmentMagic):]))
	if end > firstReadBytes && end <= maxDocumentBytes {
		if head, err = h.readRange(ctx, name, 0, end); err != nil {
			return nil, err
		}
	}
	if end > int64(len(head)) {
		return nil, damaged("%s ends within its index; it was truncated or altered", object)
	}
	encoded, err := indexDecoder.DecodeAll(head[preambleBytes:end], nil)
	if err != nil {
		return nil, damaged("the index of %s cannot be read: %v", object, err)
	}
	index := &segmentIndex{name: name, dataStart: end}
	if err := decodeDocument(object, encoded, index); err != nil {
		return nil, err
	}
	return index, index.check(h.originOf(name))
}

// readPart returns a part of a segment that begins at dataStart, after comparing its checksum.
func (h *History) readPart(ctx context.Context, name string, dataStart int64, part extent) ([]byte, error) {
	if part.Offset < 0 || part.Size <= 0 || part.Size > maxPartBytes {
		return nil, damaged("%s has a part of %d bytes at offset %d", h.path(name), part.Size, part.Offset)
	}
	stored, err := h.readRange(ctx, name, dataStart+part.Offset, part.Size)
	if err == nil && checksum(stored) != part.SHA256 {
		return nil, damaged("%s does not match its checksum; it was truncated or altered", h.path(name))
	}
	return stored, err
}

func (h *History) readRange(ctx context.Context, name string, offset, length int64) ([]byte, error) {
	file, err := h.archive.location.OpenRange(ctx, h.path(name), offset, length)
	if err != nil {
		return nil, readError(h.path(name), err)
	}
	defer file.Close()
	content := bytes.NewBuffer(make([]byte, 0, length+bytes.MinRead))
	if _, err := content.ReadFrom(io.LimitReader(file, length)); err != nil {
		return nil, readError(h.path(name), err)
	}
	return content.Bytes(), nil
}

func (h *History) sectionHeader(name string, s Section) string {
	return h.header(name, fmt.Sprintf("shard %d after %d", s.Shard, s.After))
}
