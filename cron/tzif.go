package cron

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"time"
)

const tzifMagic = "TZif"

// decodeZone turns a TZif file into a Zone.
func decodeZone(name string, file []byte) (*Zone, error) {
	if err := checkTZif(file); err != nil {
		return nil, fmt.Errorf("zone %s: %w", name, err)
	}
	location, err := time.LoadLocationFromTZData(name, file)
	if err != nil {
		return nil, fmt.Errorf("zone %s: %w", name, err)
	}
	z := newZone(name, location)
	if err := z.check(); err != nil {
		return nil, fmt.Errorf("zone %s: %w", name, err)
	}
	return z, nil
}

// tzifHeader precedes each of the two data blocks of a TZif file (RFC 9636, section 3.1).
type tzifHeader struct {
	Magic   [4]byte
	Version byte
	_       [15]byte
	// The numbers of records of each kind in the block.
	UTFlags, StdFlags, LeapSeconds, Transitions, Types, Chars uint32
}

var errTruncated = errors.New("the file is truncated")

// checkTZif rejects files that package time would misread without an error. Above all, it takes a file without its footer,
// which holds the rule for all years after the last listed transition, for a zone that has given up daylight saving time.
func checkTZif(file []byte) error {
	first, _, rest, err := tzifBlock(file, 4)
	if err != nil {
		return err
	}
	if first.Version == 0 {
		return errors.New("the file has TZif version 1, which has no rules beyond 2037")
	}
	header, block, footer, err := tzifBlock(rest, 8)
	switch {
	case err != nil:
		return err
	case header.LeapSeconds > 0:
		return errors.New("the file counts leap seconds")
	case len(footer) < 2 || footer[0] != '\n' || footer[len(footer)-1] != '\n':
		return errTruncated
	}
	transition := func(i int) int64 { return int64(binary.BigEndian.Uint64(block[8*i:])) }
	for i := 1; i < int(header.Transitions); i++ {
		if transition(i) < transition(i-1) {
			return errors.New("its transitions are out of order")
		}
	}
	return nil
}

// tzifBlock splits off a header and its data block, in which a time takes timeSize bytes.
func tzifBlock(data []byte, timeSize int64) (h tzifHeader, block, rest []byte, err error) {
	if !bytes.HasPrefix([]byte(tzifMagic), data[:min(len(data), len(tzifMagic))]) {
		return h, nil, nil, errors.New("the file is not in TZif format")
	}
	n, err := binary.Decode(data, binary.BigEndian, &h)
	if err != nil {
		return h, nil, nil, errTruncated
	}
	size := int64(h.Transitions)*(timeSize+1) + int64(h.Types)*6 + int64(h.Chars) + int64(h.LeapSeconds)*(timeSize+4) +
		int64(h.StdFlags) + int64(h.UTFlags)
	if data = data[n:]; int64(len(data)) < size {
		return h, nil, nil, errTruncated
	}
	return h, data[:size], data[size:], nil
}
