package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
)

// Logs and manifests share the format of Pebble's package record. A file is a series of 32 KiB blocks, a block a series of
// chunks, and a record one or more chunks. A chunk's header has one of three lengths:
//
//	checksum (4) length (2) type (1)                                   manifests; types 1 to 4
//	checksum (4) length (2) type (1) log number (4)                    a database's first log; types 5 to 8
//	checksum (4) length (2) type (1) log number (4) synced offset (8)  all other logs; types 9 to 12
//
// Pebble's reader stops at the first invalid chunk and rarely finds out whether a crash or damage caused it. The scanner here
// reads on to decide that. formatVersion pins the format.
const (
	blockBytes     = 32 << 10
	plainHeader    = 7
	numberedHeader = 11
	syncedHeader   = 19
	// sectorBytes is the unit that a disk writes completely or not at all.
	sectorBytes = 512
)

// chunk is a chunk whose checksum is valid.
type chunk struct {
	header  int
	payload []byte
	// first and last say whether it begins and ends a record.
	first, last bool
	// syncedOffset is a lower bound for how much of the log was durable when the chunk was made.
	syncedOffset int64
}

// scanResult says how a log or manifest ends.
type scanResult struct {
	// validBytes is the length of the complete records at the start.
	validBytes int64
	// readBytes also counts the valid chunks, padding and trailer after them. A sync can end in the middle of a record.
	readBytes int64
	// partial is set if a part of a further record follows them.
	partial bool
	// damaged is set if an interrupted write cannot explain what follows them.
	damaged bool
}

// scanner reads one log or manifest.
type scanner struct {
	scanResult
	// logNumber is 0 for a manifest.
	logNumber uint32
	// stored returns the bytes on disk for the content at an offset. They differ if the file is encrypted.
	stored func(content []byte, offset int64) []byte
	// onRecord, if set, receives each complete record, which is valid during the call.
	onRecord func([]byte)
	record   []byte
	// previous is the last valid chunk, without its payload.
	previous chunk
	// invalidAt is the offset of the first invalid chunk, or -1.
	invalidAt int64
	// laterOffsets counts the different synced offsets in the chunks after invalidAt.
	laterOffsets int
	closed       bool
}

func scanRecords(file io.Reader, logNumber uint64, stored func([]byte, int64) []byte, onRecord func([]byte)) (scanResult, error) {
	s := &scanner{logNumber: uint32(logNumber), stored: stored, onRecord: onRecord, invalidAt: -1}
	block := make([]byte, blockBytes)
	for offset := int64(0); !s.closed && !s.damaged; offset += blockBytes {
		n, err := io.ReadFull(file, block)
		if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			return scanResult{}, err
		}
		at := 0
		if s.invalidAt < 0 {
			at = s.readValid(block[:n], offset)
		}
		if s.invalidAt >= 0 {
			s.searchLater(block[:n], at, offset)
		}
		if n < blockBytes {
			break
		}
	}
	return s.scanResult, nil
}

// readValid reads a block's chunks up to the first invalid one, and returns where it stopped.
func (s *scanner) readValid(block []byte, offset int64) (at int) {
	for at < len(block) {
		rest := block[at:]
		c, ok := s.parse(rest)
		switch {
		case ok:
			at += c.header + len(c.payload)
			s.accept(c, offset+int64(at))
		case len(block) == blockBytes && len(rest) < s.previous.header && allZero(rest): // padding
			s.readBytes = offset + blockBytes
			return len(block)
		case !s.partial && s.isTrailer(rest):
			s.readBytes, s.closed = offset+int64(at)+numberedHeader, true
			return at
		default:
			s.invalidAt = offset + int64(at)
			s.partial = s.partial || s.hasLogNumber(rest, s.logNumber)
			// Only logs with synced offsets are written over older logs. In other files, a lost write leaves zeros.
			if s.logNumber == 0 || s.previous.header == numberedHeader {
				s.damaged = !looksTorn(block, s.stored(block, offset), at, max(plainHeader, s.previous.header))
			}
			return at
		}
	}
	return at
}

func (s *scanner) accept(c chunk, end int64) {
	if s.onRecord != nil {
		if c.first {
			s.record = s.record[:0]
		}
		if s.record = append(s.record, c.payload...); c.last {
			s.onRecord(s.record)
		}
	}
	if s.partial = !c.last; c.last {
		s.validBytes = end
	}
	c.payload = nil
	s.previous, s.readBytes = c, end
}

// searchLater looks, after the first invalid chunk, for a valid one which proves that the invalid one had been synced. A valid
// chunk alone proves nothing in a log, because a disk may store unsynced writes in any order.
func (s *scanner) searchLater(block []byte, at int, offset int64) {
	for ; at < len(block) && !s.damaged; at++ {
		c, ok := s.parse(block[at:])
		if !ok || c.syncedOffset < s.previous.syncedOffset || c.syncedOffset > offset+int64(at) {
			continue
		}
		s.partial = true
		switch c.header {
		case plainHeader: // each record of a manifest is synced before the next one is written
			s.damaged = c.first
		case syncedHeader:
			if s.laterOffsets == 0 || c.syncedOffset > s.previous.syncedOffset {
				s.laterOffsets++
			}
			s.previous.syncedOffset = c.syncedOffset
			// Pebble's synced offset falls further behind with every block. But three different values mean that two syncs
			// finished after the invalid chunk was made, and the second of them began after that too.
			s.damaged = c.syncedOffset > s.invalidAt || s.laterOffsets == 3
		}
		at += c.header + len(c.payload) - 1
	}
}

// parse returns the chunk at the start of b, if it is valid and belongs to this file.
func (s *scanner) parse(b []byte) (c chunk, ok bool) {
	if len(b) < plainHeader || b[6] < 1 || b[6] > 12 {
		return chunk{}, false
	}
	format, position := (b[6]-1)/4, (b[6]-1)%4 // position: whole record, first, middle or last chunk
	c.header = [...]int{plainHeader, numberedHeader, syncedHeader}[format]
	end := c.header + int(binary.LittleEndian.Uint16(b[4:]))
	ours := s.logNumber == 0
	if c.header != plainHeader {
		ours = s.hasLogNumber(b, s.logNumber)
	}
	if !ours || end > len(b) || binary.LittleEndian.Uint32(b) != chunkChecksum(b[6:end]) {
		return chunk{}, false
	}
	c.payload, c.first, c.last = b[c.header:end], position <= 1, position == 0 || position == 3
	if c.header == syncedHeader {
		c.syncedOffset = int64(binary.LittleEndian.Uint64(b[numberedHeader:]))
	}
	return c, true
}

func (s *scanner) hasLogNumber(b []byte, number uint32) bool {
	return s.logNumber != 0 && len(b) >= numberedHeader && binary.LittleEndian.Uint32(b[plainHeader:]) == number
}

// isTrailer reports whether b begins with the mark that closes a log: an empty chunk with the next log number.
func (s *scanner) isTrailer(b []byte) bool {
	return s.hasLogNumber(b, s.logNumber+1) && allZero(b[:6]) && b[6] == 5
}

// chunkChecksum is the masked CRC-32C of the LevelDB log format.
func chunkChecksum(b []byte) uint32 {
	sum := crc32.Checksum(b, castagnoli)
	return (sum>>15 | sum<<17) + 0xa282ead8
}

// looksTorn reports whether an interrupted append explains the invalid chunk at block[at:]: the file ends inside the chunk, or
// the chunk has a sector that was never written. In an encrypted file such a sector has zeros in stored, the block's bytes on
// disk, or in block if the file was encrypted after the crash.
func looksTorn(block, stored []byte, at, header int) bool {
	end := at + header
	if end <= len(block) {
		end += int(binary.LittleEndian.Uint16(block[at+4:]))
	}
	if end > len(block) && end <= blockBytes {
		return true
	}
	for from := at; from < min(end, len(block)); {
		to := min(len(block), (from/sectorBytes+1)*sectorBytes)
		if allZero(block[from:to]) || allZero(stored[from:to]) {
			return true
		}
		from = to
	}
	return false
}

func allZero(b []byte) bool { return len(bytes.TrimLeft(b, "\x00")) == 0 }
