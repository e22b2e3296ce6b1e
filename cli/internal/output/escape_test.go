package output

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestEscapeKeepsVisibleTextOfAnyScript(t *testing.T) {
	for in, want := range map[string]string{
		`plain "quoted" C:\dir`: `plain "quoted" C:\dir`, "größe 日本語 שלום\u00a0🙂\ufffd": "größe 日本語 שלום\u00a0🙂\ufffd",
		"a\x00\a\b\n": `a\x00\a\b\n`, "\u2028\u2066\u200b\ufeff\U000e0001": `\u2028\u2066\u200b\ufeff\U000e0001`, "\xff\x9b": `\xff\x9b`,
	} {
		if got := Escape(in); got != want || Escape(got) != want {
			t.Errorf("%q is escaped as %s, want %s", in, got, want)
		}
	}
}

func TestEscapedJSONMeansTheSame(t *testing.T) {
	const text = "A\x1b[31m\u202e\u009b\x7f\r\tB\nFORGED\\\u202e é \U000e0001"
	var out strings.Builder
	if err := json.NewEncoder(JSONWriter{&out}).Encode(text); err != nil {
		t.Fatal(err)
	}
	if line := strings.TrimSuffix(out.String(), "\n"); Escape(line) != line {
		t.Errorf("%q has characters that a terminal acts on", line)
	}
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
		if got := ShellWords(word); got != want {
			t.Errorf("%q is quoted as %s, want %s", word, got, want)
		}
	}
}
