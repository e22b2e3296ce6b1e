package truncate

import (
	"bytes"
	"testing"
	"unicode/utf8"
)

func TestOnlyTruncatedResultsAreRecognized(t *testing.T) {
	long := bytes.Repeat([]byte("€"), MaxResult)
	for name, result := range map[string][]byte{
		"both ends": Middle(long, long, int64(len(long))), "only the mark": Middle(nil, nil, MaxResult+1), "the beginning": End(long),
		"brief": Brief(long[:9000], true),
	} {
		if !IsMarked(result) || len(result) > MaxResult {
			t.Errorf("%s: %d bytes, marked: %t", name, len(result), IsMarked(result))
		}
		if quoted := append([]byte("it said: "), result[max(0, len(result)-100):]...); IsMarked(quoted) {
			t.Errorf("%s: a quotation counts as truncated", name)
		}
	}
}

func TestBriefKeepsTheEndsOfTextAndTheOriginalSize(t *testing.T) {
	long := bytes.Repeat([]byte("€"), MaxResult)
	brief := Brief(Middle(long, long, int64(len(long))), true)
	if !utf8.Valid(brief) || len(brief) > 2*briefPerEnd+100 || !bytes.HasPrefix(brief, long[:999]) || originalSize(brief) != int64(len(long)) {
		t.Errorf("text: %q", brief)
	}
	if got, want := string(Brief(long[:9000], false)), "\n[carillon: output truncated, 9000 of 9000 bytes omitted]\n"; got != want {
		t.Errorf("binary data: got %q, want %q", got, want)
	}
}
