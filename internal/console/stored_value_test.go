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
		"cut at a rune":     {strings.Repeat("a", maxShownText-1) + "é", "Text", "a", maxShownText - 1},
		"control character": {"a\x00", "Binary", "00000000  61 00", 2},
		"long binary":       {strings.Repeat("\xff", maxShownBinary+1), "Binary", "00000000  ff ff", maxShownBinary},
	} {
		v := newStoredValue("Payload", []byte(c.data), "")
		if v.Format != c.format || !strings.HasPrefix(v.Text, c.prefix) || v.Shown != c.shown || v.Size != len(c.data) {
			t.Errorf("%s: %s, %d of %d bytes: %.40q", name, v.Format, v.Shown, v.Size, v.Text)
		}
	}
}
