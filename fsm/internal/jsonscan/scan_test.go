package jsonscan

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf8"
)

func FuzzScannerAgreesWithTheStandardLibrary(f *testing.F) {
	for _, text := range []string{
		``, ` `, `[]`, " [ ]\n", `[1,2 , 3]`, `[1,]`, `[,1]`, `[1 2]`, `[1`, `[1]]`, `[[],{"a":[1,"]"]},null,true,false]`, `{"a" : 1 , "b":{}}`,
		`{"a"}`, `{"a":1,}`, `{1:2}`, `["a\"\\","\u00e9é"]`, `"\u00g9"`, `"\x"`, `"\`, "\"\n\"", "[\"\xff\"]", `-0.5e+10`, `01`, `1.`, `-`, `1e`, `nul`, `truex`,
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		text = text[:min(len(text), 2*MaxDepth)]
		isValid := json.Valid(text) && utf8.Valid(text)
		if Valid(text) != isValid {
			t.Fatalf("Valid(%q) = %t", text, !isValid)
		}
		var want []json.RawMessage
		isArray := isValid && json.Unmarshal(text, &want) == nil && want != nil
		length, offset, ok := Array(text)
		if ok != isArray || length != len(want) {
			t.Fatalf("Array(%q) = %d, %t", text, length, ok)
		}
		for _, element := range want {
			var got []byte
			if got, offset = Element(text, offset); !bytes.Equal(got, element) {
				t.Fatalf("%q has the element %q, not %q", text, element, got)
			}
		}
	})
}

func TestNestingIsLimited(t *testing.T) {
	for depth, want := range map[int]bool{MaxDepth: true, MaxDepth + 1: false} {
		text := []byte(strings.Repeat("[", depth) + strings.Repeat("]", depth))
		if _, _, isArray := Array(text); isArray != want || Valid(text) != want {
			t.Errorf("a depth of %d must give %t", depth, want)
		}
	}
}

func TestCountReadsOnlyNonNegativeIntegers(t *testing.T) {
	for text, want := range map[string]int{"0": 0, " 12\n": 12, strings.Repeat("9", 30): 100, "": -1, "-1": -1, "1.0": -1, "1 2": -1, `"3"`: -1} {
		if n, ok := Count([]byte(text), 100); ok != (want >= 0) || ok && n != want {
			t.Errorf("Count(%q) = %d, %t", text, n, ok)
		}
	}
}
