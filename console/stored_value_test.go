package console

import (
	"strings"
	"testing"
)

func TestStoredValuesAreShownByKindAndCutAtTheirLimit(t *testing.T) {
	nested := func(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }
	for name, c := range map[string]struct {
		data, format, prefix string
		shown                int
	}{
		"empty":             {"", "", "", 0},
		"JSON is indented":  {`{"a":1e999}`, "JSON", "{\n  \"a\": 1e999\n}", 11},
		"deepest indented":  {nested(maxIndentedDepth), "JSON", "[\n", 2 * maxIndentedDepth},
		"too deep":          {nested(maxIndentedDepth + 1), "JSON", "[[", 2*maxIndentedDepth + 2},
		"text":              {"a\tb\n", "Text", "a\tb\n", 4},
		"longest text":      {strings.Repeat("a", maxShownText), "Text", "a", maxShownText},
		"cut at a rune":     {"a" + strings.Repeat("é", maxShownText) + "a", "Text", "a", maxShownText - 2},
		"control character": {"a\x00", "Binary", "00000000  61 00", 2},
		"long binary":       {strings.Repeat("\xff", maxShownBinary+1), "Binary", "00000000  ff ff", maxShownBinary},
	} {
		v := newStoredValue("Payload", []byte(c.data), "")
		if v.Format != c.format || !strings.HasPrefix(v.Text, c.prefix) || v.Size-v.Omitted != c.shown || v.Size != len(c.data) {
			t.Errorf("%s: %s, %d of %d bytes: %.40q", name, v.Format, v.Size-v.Omitted, v.Size, v.Text)
		}
	}
}

func TestAProgramsOutputIsShownWithoutTerminalCodesAndWithItsEnd(t *testing.T) {
	output := strings.Repeat("\x1b[32mok\x1b[0m\a 10%\r100%\r\n", 10_000) + "\x1b[1;31mthe end\x1b[0m\n"
	v := newOutputValue("Result", []byte(output), "")
	if v.Format != "Text" || v.Size != len(output) || !strings.HasPrefix(v.Text, "100%\n100%\n") || !strings.HasSuffix(v.End, "100%\nthe end\n") {
		t.Errorf("%s of %d bytes, from %.20q to %q", v.Format, v.Size, v.Text, v.End[max(0, len(v.End)-20):])
	}
	if v := newOutputValue("Result", []byte("\x1b[1m\x00"), ""); !strings.HasPrefix(v.Text, "00000000  1b 5b") {
		t.Errorf("binary data is shown as %q", v.Text)
	}
}
