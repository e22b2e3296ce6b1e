package truncate

import (
	"bytes"
	"testing"
)

func TestOnlyTruncatedResultsAreRecognized(t *testing.T) {
	long := bytes.Repeat([]byte("€"), MaxResult)
	for name, result := range map[string][]byte{
		"both ends": Middle(long, long, int64(len(long))), "only the mark": Middle(nil, nil, MaxResult+1), "the beginning": End(long),
	} {
		if !IsMarked(result) || len(result) > MaxResult {
			t.Errorf("%s: %d bytes, marked: %t", name, len(result), IsMarked(result))
		}
		if quoted := append([]byte("it said: "), result[max(0, len(result)-100):]...); IsMarked(quoted) {
			t.Errorf("%s: a quotation counts as truncated", name)
		}
	}
}
