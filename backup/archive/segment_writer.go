package archive

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// controlRefresh is the age at which unchanged control records are stored again, so that old segments can be pruned.
const controlRefresh = time.Hour

// SegmentWriter writes one node's segments, one after another: Begin, then any of the Add methods, then Commit.
type SegmentWriter struct {
	history *History
	encoder *encoder
	// previous is the last committed segment, and control is its newest snapshot of the control records.
	previous string
	control  storedControl

	// The remaining fields describe the segment that is being built.
	timeMS     int64
	index      segmentIndex
	data       bytes.Buffer
	newControl storedControl
}

type storedControl struct {
	segment, digest string
	timeMS          int64
}

// NewSegmentWriter returns a writer that has not written any segment.
func (h *History) NewSegmentWriter() *SegmentWriter {
	return &SegmentWriter{history: h, encoder: newEncoder(h.archive.keys)}
}

// Begin starts a segment, and discards one that was not committed. The caller must note timeMS before it reads what it adds.
func (w *SegmentWriter) Begin(timeMS int64) {
	name := segmentName(timeMS)
	w.timeMS, w.data, w.newControl = timeMS, bytes.Buffer{}, w.control
	w.newControl.digest = ""
	w.index = segmentIndex{origin: w.history.originOf(name), Encryption: w.encoder.keys.kind(), Key: w.encoder.keys.ID(), Previous: w.previous, name: name}
}

// AddSection adds the entries of a shard from s.After+1 to s.Last, which may be none. It does not keep the slice.
func (w *SegmentWriter) AddSection(s Section, entries []Entry) (err error) {
	for i, e := range entries {
		if e.Index != s.After+1+uint64(i) {
			return fmt.Errorf("shard %d: entry %d follows entry %d", s.Shard, e.Index, s.After+uint64(i))
		}
	}
	if s.Last != s.After+uint64(len(entries)) {
		return fmt.Errorf("shard %d: %d entries do not lead from index %d to %d", s.Shard, len(entries), s.After, s.Last)
	}
	stored := storedSection{Section: s}
	if len(entries) > 0 {
		stored.Checksum = entries[len(entries)-1].Checksum()
		stored.Data, err = w.addPart(w.history.sectionHeader(w.index.name, s), func(to io.Writer) error { return writeEntries(to, entries) })
	}
	if err == nil {
		w.index.Sections = append(w.index.Sections, stored)
	}
	return err
}

func writeEntries(to io.Writer, entries []Entry) error {
	var head []byte
	for _, e := range entries {
		head = binary.AppendUvarint(append(binary.AppendUvarint(head[:0], e.Term), e.Type), uint64(len(e.Data)))
		if _, err := to.Write(head); err != nil {
			return err
		}
		if _, err := to.Write(e.Data); err != nil {
			return err
		}
	}
	return nil
}

// AddControl adds the shard map and the control records, or only a note if they are the same as in an earlier segment. The records
// must come in the same order each time.
func (w *SegmentWriter) AddControl(m *shard.Map, records []*carillonv1.ControlRecord) (err error) {
	var plain bytes.Buffer
	for _, record := range records {
		if err := writeRecord(&plain, record); err != nil {
			return err
		}
	}
	note := controlNote{Snapshot: w.index.name, Replaces: w.control.segment, Map: m.Encode(), Records: uint64(len(records))}
	digest := checksum(note.Map) + checksum(plain.Bytes())
	if age := w.timeMS - w.control.timeMS; digest == w.control.digest && age >= 0 && age < controlRefresh.Milliseconds() {
		w.index.Control, w.newControl = &controlNote{Snapshot: w.control.segment}, w.control
		return nil
	}
	note.Data, err = w.addPart(w.history.header(w.index.name, "control"), func(to io.Writer) error {
		_, err := plain.WriteTo(to)
		return err
	})
	if err == nil {
		w.index.Control, w.newControl = &note, storedControl{w.index.name, digest, w.timeMS}
	}
	return err
}

func (w *SegmentWriter) addPart(header string, write func(io.Writer) error) (extent, error) {
	start := w.data.Len()
	err := w.encoder.encode(&w.data, header, write)
	part := w.data.Bytes()[start:]
	if err == nil && len(part) > maxPartBytes {
		err = fmt.Errorf("a part of a segment has %d bytes, and the limit is %d", len(part), maxPartBytes)
	}
	if err != nil {
		w.data.Truncate(start)
		return extent{}, err
	}
	return extent{int64(start), int64(len(part)), checksum(part)}, nil
}

// Commit stores the segment, unless nothing was added, and returns its size. After an error it may or may not exist, which is
// harmless because sections may overlap. The error matches fs.ErrNotExist if the history has disappeared from the location.
func (w *SegmentWriter) Commit(ctx context.Context) (size int, err error) {
	defer func() { w.data = bytes.Buffer{} }()
	// Readers use the newest snapshot. Unless this segment is stored with a control note, that may be a failed one or another node's.
	w.control.digest = ""
	if w.index.Sections == nil && w.index.Control == nil {
		return 0, nil
	}
	if err := w.history.CheckPresent(ctx); err != nil {
		return 0, err
	}
	w.index.DataBytes = int64(w.data.Len())
	index := w.encoder.compressor.EncodeAll(encodeDocument(w.index), nil)
	head := append(binary.BigEndian.AppendUint32([]byte(segmentMagic), uint32(len(index))), index...)
	err = w.history.archive.location.Put(ctx, w.index.Path, func(to io.Writer) error {
		_, err := io.Copy(to, io.MultiReader(bytes.NewReader(head), bytes.NewReader(w.data.Bytes())))
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("write %s: %w", w.index.Path, err)
	}
	if err := w.history.CheckPresent(ctx); err != nil {
		return 0, err
	}
	w.previous, w.control = w.index.name, w.newControl
	return len(head) + w.data.Len(), nil
}
