package outbox

import (
	"os"
	"path/filepath"
	"testing"
)

func TestAFileHasExactlyOneURL(t *testing.T) {
	const url = "postgres://localhost/shop?a=b"
	for text, want := range map[string]string{
		" " + url + "\r\n\r\n": url, "# production\r'" + url + "'": url, `export DATABASE_URL="` + url + `"`: url,
		"# nothing\n": "", url + "\n" + url: "",
	} {
		if got, err := extractURL(text); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
	}
}

func TestOnlyAURLFromAFileIsReadAgain(t *testing.T) {
	const first, renewed = "postgres://app:old@localhost/shop", "postgres://app:new@localhost/shop"
	file := filepath.Join(t.TempDir(), "db.url")
	if err := os.WriteFile(file, []byte("\uFEFF"+renewed+"\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{file: renewed, "": first, os.DevNull: first} {
		if got, err := rereadURL(name, first); err != nil || got != want {
			t.Errorf("%q: got %q, %v", name, got, err)
		}
	}
}
