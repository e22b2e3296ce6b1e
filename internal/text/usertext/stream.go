package usertext

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/transform"
)

var errBadUTF16 = errors.New("the text is not valid UTF-16; save it as UTF-8")

// NewReader returns the text of a stream of any size as UTF-8 without a byte order mark, in which every line ends with LF or CR LF.
// It recognizes UTF-16 by its byte order mark, or by a first character that is ASCII. It reads the first bytes at once; r must
// repeat an error that occurs then.
func NewReader(r io.Reader) io.Reader { return transform.NewReader(inUTF8(r), &lineEnds{}) }

func inUTF8(r io.Reader) io.Reader {
	in := bufio.NewReader(r)
	start, _ := in.Peek(4)
	var order binary.ByteOrder
	mark := 0
	switch {
	case bytes.HasPrefix(start, []byte("\uFEFF")):
		mark = 3
	case bytes.HasPrefix(start, []byte{0xFF, 0xFE}):
		order, mark = binary.LittleEndian, 2
	case bytes.HasPrefix(start, []byte{0xFE, 0xFF}):
		order, mark = binary.BigEndian, 2
	case len(start) < 4:
	case start[0] != 0 && start[1] == 0 && start[2] != 0 && start[3] == 0:
		order = binary.LittleEndian
	case start[0] == 0 && start[1] != 0 && start[2] == 0 && start[3] != 0:
		order = binary.BigEndian
	}
	_, _ = in.Discard(mark) // it is buffered
	if order == nil {
		return in
	}
	return transform.NewReader(in, utf16Decoder{order: order})
}

// lineEnds replaces CR with LF where it ends a line by itself. It adds no line to text whose lines end with CR LF, CR CR LF or LF CR,
// because an import identifies jobs by their line numbers.
type lineEnds struct{ last byte }

// Reset implements transform.Transformer.
func (l *lineEnds) Reset() { l.last = 0 }

// Transform implements transform.Transformer.
func (l *lineEnds) Transform(dst, src []byte, atEOF bool) (written, read int, err error) {
	for i, c := range src {
		if i == len(dst) {
			return i, i, transform.ErrShortDst
		}
		if dst[i] = c; c == '\r' && l.last != '\n' {
			switch next := src[i+1:]; {
			case !atEOF && (len(next) == 0 || string(next) == "\r"):
				return i, i, transform.ErrShortSrc
			case !bytes.HasPrefix(next, []byte("\n")) && !bytes.HasPrefix(next, []byte("\r\n")):
				dst[i] = '\n'
			}
		}
		l.last = c
	}
	return len(src), len(src), nil
}

// utf16Decoder converts UTF-16 to UTF-8. Unlike the decoder of x/text, it fails on damaged text instead of replacing it.
type utf16Decoder struct {
	transform.NopResetter
	order binary.ByteOrder
}

// Transform implements transform.Transformer.
func (d utf16Decoder) Transform(dst, src []byte, atEOF bool) (written, read int, err error) {
	for read < len(src) {
		r, size := d.next(src[read:])
		switch {
		case size == 0 && !atEOF:
			return written, read, transform.ErrShortSrc
		case size == 0, size == 4 && r == utf8.RuneError:
			return written, read, errBadUTF16
		case written+utf8.RuneLen(r) > len(dst):
			return written, read, transform.ErrShortDst
		}
		written += utf8.EncodeRune(dst[written:], r)
		read += size
	}
	return written, read, nil
}

// next decodes the first character of src. size is 0 if src ends within it.
func (d utf16Decoder) next(src []byte) (r rune, size int) {
	if len(src) < 2 {
		return 0, 0
	}
	if r = rune(d.order.Uint16(src)); !utf16.IsSurrogate(r) {
		return r, 2
	}
	if len(src) < 4 {
		return 0, 0
	}
	return utf16.DecodeRune(r, rune(d.order.Uint16(src[2:]))), 4
}
