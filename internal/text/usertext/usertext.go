// Package usertext reads text files that people write, such as tokens, settings and jobs, whichever editor or shell saved them. It also
// quotes words for a shell. Its functions are safe for concurrent use, and its errors never quote a file's content.
package usertext

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

var (
	errBinary   = errors.New("the file is binary, UTF-32, or UTF-16 without a byte order mark; save it as UTF-8 text")
	errBadUTF16 = errors.New("the file is UTF-16 with a damaged character; correct it and save the file as UTF-8")
)

// Decode returns text without its byte order mark, and converts it to UTF-8 if the mark is that of UTF-16. It fails on NUL characters
// and on damaged UTF-16. All other bytes stay as they are, because passwords, commands and comments may have any.
func Decode(content []byte) ([]byte, error) {
	text, _, err := transform.Bytes(newDecoder(), content)
	return text, err
}

// CheckUTF8 names the first line that is not UTF-8. It is for text whose parser would replace such bytes, as encoding/json does.
func CheckUTF8(text []byte) error {
	number := 1
	for line := range bytes.Lines(text) {
		if !utf8.Valid(line) {
			return fmt.Errorf("line %d is not valid UTF-8; save the file as UTF-8", number)
		}
		number++
	}
	return nil
}

// decoder turns what its library would replace or pass on silently into errors.
type decoder struct{ transform.Transformer }

func newDecoder() decoder { return decoder{unicode.BOMOverride(transform.Nop)} }

// Transform implements transform.Transformer.
func (d decoder) Transform(dst, src []byte, atEOF bool) (written, read int, err error) {
	written, read, err = d.Transformer.Transform(dst, src, atEOF)
	text := dst[:written]
	if at := bytes.IndexByte(text, 0); at >= 0 {
		return at, read, errBinary
	}
	if at := bytes.Index(text, []byte("\uFFFD")); at >= 0 && !isLossless(text, src[:read]) {
		return at, read, errBadUTF16
	}
	return written, read, err
}

// isLossless reports whether text encodes back to the end of src, in which case its replacement characters are the author's.
func isLossless(text, src []byte) bool {
	for _, order := range []unicode.Endianness{unicode.LittleEndian, unicode.BigEndian} {
		if encoded, err := unicode.UTF16(order, unicode.IgnoreBOM).NewEncoder().Bytes(text); err == nil && bytes.HasSuffix(src, encoded) {
			return true
		}
	}
	return bytes.HasSuffix(src, text)
}

// ReadFile returns the decoded content of a file of at most limit bytes.
func ReadFile(name string, limit int) ([]byte, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	content, err := io.ReadAll(io.LimitReader(file, int64(limit)+1))
	if err != nil {
		return nil, err
	}
	if len(content) > limit {
		return nil, fmt.Errorf("%s is larger than %d KiB; check that it is the right file", name, limit>>10)
	}
	if content, err = Decode(content); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return content, nil
}
