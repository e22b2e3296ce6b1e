package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestEscapeKeepsVisibleTextOfAnyScript(t *testing.T) {
	for in, want := range map[string]string{
		`plain "quoted" C:\dir`: `plain "quoted" C:\dir`, "größe 日本語 שלום\u00a0🙂\ufffd": "größe 日本語 שלום\u00a0🙂\ufffd",
		"a\x00\a\b\n": `a\x00\a\b\n`, "\u2028\u2066\u200b\ufeff\U000e0001": `\u2028\u2066\u200b\ufeff\U000e0001`, "\xff\x9b": `\xff\x9b`,
	} {
		if got := escape(in); got != want || escape(got) != want {
			t.Errorf("%q is escaped as %s, want %s", in, got, want)
		}
	}
}

func TestErrorsBreakOnlyAtTheProgramsOwnLines(t *testing.T) {
	err := fmt.Errorf("before: %w; after", errors.Join(errors.New("a\nb"), fmt.Errorf("%w and %w", errors.New("c"), errors.New("d"))))
	if got, want := errorLines(err), []string{"before: a\nb", "c and d; after"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestEscapedJSONMeansTheSame(t *testing.T) {
	const text = unruly + "\\\u202e é \U000e0001"
	var out strings.Builder
	if err := json.NewEncoder(jsonWriter{&out}).Encode(text); err != nil {
		t.Fatal(err)
	}
	checkEscaped(t, nil, out.String())
	var back string
	if err := json.Unmarshal([]byte(out.String()), &back); err != nil || back != text {
		t.Errorf("%s is read as %q, %v", &out, back, err)
	}
}

func TestShellWords(t *testing.T) {
	for word, want := range map[string]string{
		"default~a~1": "default~a~1", "n1=h:1,n2=h:2": "n1=h:1,n2=h:2", "": "''", "~a": "'~a'", "=a": "'=a'", "a b": "'a b'",
		"$(a);*": "'$(a);*'", "it's": `'it'\''s'`, "a\n": `$'a\012'`, "\x1b'\\1": `$'\033\047\1341'`,
	} {
		if got := shellWords(word); got != want {
			t.Errorf("%q is quoted as %s, want %s", word, got, want)
		}
	}
}
