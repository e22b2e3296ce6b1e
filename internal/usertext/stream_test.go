package usertext

import (
	"bytes"
	"encoding/binary"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"
)

func TestStreamsAreDecodedToUTF8(t *testing.T) {
	text := strings.Repeat("id: é\uFFFD😀\r\n", 2000)
	for _, mark := range []string{"", "\uFEFF"} {
		files := [][]byte{[]byte(mark + text)}
		for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
			file, err := binary.Append(nil, order, utf16.Encode([]rune(mark+text)))
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
		for _, file := range files {
			for _, in := range []io.Reader{bytes.NewReader(file), iotest.OneByteReader(bytes.NewReader(file))} {
				if got, err := io.ReadAll(NewReader(in)); err != nil || string(got) != text {
					t.Errorf("% x… is read as %.20q, %v", file[:8], got, err)
				}
			}
		}
	}
}

func TestDamagedUTF16IsRefused(t *testing.T) {
	for _, file := range []string{"\xff\xfea\x00b", "\xff\xfe\x00\xd8a\x00", "\xff\xfe\x00\xd8"} {
		if got, err := io.ReadAll(NewReader(strings.NewReader(file))); err != errBadUTF16 {
			t.Errorf("%q is read as %q, %v", file, got, err)
		}
	}
}
