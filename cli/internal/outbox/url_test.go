package outbox

import "testing"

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
