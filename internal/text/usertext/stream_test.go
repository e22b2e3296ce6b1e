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

func TestALoneCarriageReturnEndsALine(t *testing.T) {
	for text, want := range map[string]string{
		"a\rb\r\rc\r": "a\nb\n\nc\n", "a\r\nb\rc\n": "a\r\nb\nc\n", "a\r\r\nb": "a\r\r\nb", "a\n\rb": "a\n\rb",
		strings.Repeat("\r", 9000): strings.Repeat("\n", 9000),
	} {
		for _, in := range []io.Reader{strings.NewReader(text), iotest.OneByteReader(strings.NewReader(text))} {
			if got, err := io.ReadAll(NewReader(in)); err != nil || string(got) != want {
				t.Errorf("%.20q is read as %.20q, %v", text, got, err)
			}
		}
	}
}

func TestOnlyTheYAMLDirectiveIsRewritten(t *testing.T) {
	const text, want = "%YAML 1.2\n---\na: |\n %YAML 1.2\n...\r%YAML \t1.2\n%YAML 2.2\n", "%YAML 1.1\n---\na: |\n %YAML 1.2\n...\r%YAML \t1.1\n%YAML 2.2\n"
	if got, err := io.ReadAll(NewYAMLReader(iotest.OneByteReader(strings.NewReader(text)))); err != nil || string(got) != want {
		t.Errorf("read %q, %v", got, err)
	}
}
