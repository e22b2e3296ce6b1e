package usertext

import (
	"bytes"
	"io"

	"golang.org/x/text/transform"
)

// NewReader is Decode for a stream of any size. Every line of the result ends with LF or CR LF.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(transform.NewReader(r, newDecoder()), &lineEnds{})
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
