// Package usertext reads text files that people write, such as tokens, settings and jobs, whichever editor or
// shell saved them. Its functions are safe for concurrent use, and its errors never quote a file's content.
package usertext

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"unicode/utf16"
)

// ReadFile returns the content of a file of at most limit bytes as UTF-8 without a byte order mark. The file may be UTF-16 if
// it starts with a byte order mark.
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
	switch even := len(content)%2 == 0; {
	case even && bytes.HasPrefix(content, []byte{0xFF, 0xFE}):
		content = fromUTF16(content, binary.LittleEndian)
	case even && bytes.HasPrefix(content, []byte{0xFE, 0xFF}):
		content = fromUTF16(content, binary.BigEndian)
	}
	if bytes.IndexByte(content, 0) >= 0 {
		return nil, fmt.Errorf("%s is binary, or UTF-16 without a byte order mark; save it as UTF-8 text", name)
	}
	return bytes.TrimPrefix(content, []byte("\uFEFF")), nil
}

func fromUTF16(content []byte, order binary.ByteOrder) []byte {
	units := make([]uint16, len(content)/2)
	for i := range units {
		units[i] = order.Uint16(content[2*i:])
	}
	return []byte(string(utf16.Decode(units)))
}
