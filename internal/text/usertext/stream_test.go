package usertext

import (
	"encoding/binary"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"
)

// readers returns the ways of decoding a file.
func readers(file string) []func() ([]byte, error) {
	return []func() ([]byte, error){
		func() ([]byte, error) { return Decode([]byte(file)) },
		func() ([]byte, error) { return io.ReadAll(NewReader(strings.NewReader(file))) },
		func() ([]byte, error) { return io.ReadAll(NewReader(iotest.OneByteReader(strings.NewReader(file)))) },
	}
}

func inUTF16(order binary.AppendByteOrder, text string) string {
	var file []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		file = order.AppendUint16(file, unit)
	}
	return string(file)
}

func TestTextIsDecodedToUTF8(t *testing.T) {
	text := strings.Repeat("id: é😀\uFFFD\r\n", 2000)
	for file, want := range map[string]string{
		"": "", "a": "a", "\uFEFF": "", text: text, "\uFEFF" + text: text,
		inUTF16(binary.LittleEndian, "\uFEFF"+text): text,
		inUTF16(binary.BigEndian, "\uFEFF"+text):    text,
		"\uFFFD caf\xe9":                            "\uFFFD caf\xe9",
		"\uFEFF\uFFFD caf\xe9":                      "\uFFFD caf\xe9",
	} {
		for _, read := range readers(file) {
			if got, err := read(); err != nil || string(got) != want {
				t.Errorf("%.20q is read as %.20q, %v", file, got, err)
			}
		}
	}
}

func TestWhatCannotBeDecodedIsRefusedWithTheCause(t *testing.T) {
	for file, want := range map[string]error{
		"\xff\xfea\x00b": errBadUTF16, "\xff\xfe\x00\xd8a\x00": errBadUTF16, "\xff\xfe\x00\xd8": errBadUTF16,
		"\xff\xfe\xfd\xff\x00\xd8a\x00": errBadUTF16, "\xfe\xff\xff\xfd\xfd": errBadUTF16, // after the author's own U+FFFD
		inUTF16(binary.BigEndian, "\uFEFF"+strings.Repeat("a", 9000)) + "\xdc\x00\x00a": errBadUTF16,
		inUTF16(binary.LittleEndian, "id: a"):                                           errBinary,
		inUTF16(binary.BigEndian, "id: a"):                                              errBinary,
		"\xff\xfe\x00\x00a\x00\x00\x00":                                                 errBinary, // UTF-32
	} {
		for _, read := range readers(file) {
			if got, err := read(); err != want {
				t.Errorf("%.20q is read as %.20q, %v", file, got, err)
			}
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
