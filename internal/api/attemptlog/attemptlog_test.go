package attemptlog

import (
	"strings"
	"testing"
)

func TestBufferKeepsTheHeadAndTheTail(t *testing.T) {
	var b Buffer
	add := func(from, to uint64) {
		for n := from; n <= to; n++ {
			b.Add(Line{Number: n, Text: strings.Repeat("x", 1<<10-LineOverhead)})
		}
	}
	expect := func(count int, first, afterHead uint64) {
		t.Helper()
		lines := b.Lines()
		if len(lines) != count || lines[0].Number != first || lines[count-48].Number != afterHead {
			t.Fatalf("%d lines from %d, the last 48 from %d", len(lines), lines[0].Number, lines[len(lines)-48].Number)
		}
	}
	add(1, 64)
	expect(64, 1, 17)
	add(65, 65)
	expect(64, 1, 18)
	b.RemoveThrough(10)
	add(66, 1000)
	expect(54, 11, 953)
	if b.RemoveThrough(1000); !b.IsEmpty() {
		t.Errorf("%d lines remain", len(b.Lines()))
	}
}

func TestPlainRemovesWhatATerminalWouldInterpret(t *testing.T) {
	for text, want := range map[string]string{
		"\x1b[1;31merror\x1b[0m: \x1b[38;2;1;2;3mé\x1b(B\x1b[m": "error: é",
		"\x1b]0;title\adone\a":                      "done",
		"\x1b]8;;file:///a\x1b\\link\x1b]8;;\x1b\\": "link",
		"\x1b]unterminated\nnext\a":                 "unterminated\nnext",
		"10%\r\x1b[2K50%\r100%\r\nnext\r\n":         "100%\nnext\n",
		"b\bbo\bol\bld\bd":                          "bold",
		"a\tb [0m":                                  "a\tb [0m",
	} {
		if got := Plain(text); got != want {
			t.Errorf("Plain(%q) = %q, want %q", text, got, want)
		}
	}
}
