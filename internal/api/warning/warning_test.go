package warning

import (
	"net/http"
	"strings"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestAnyTextSurvivesAHeaderAsPrintableASCII(t *testing.T) {
	const text = "a \"quote\", \\ \r\nSet-Cookie: x \x1b[31m é 😀"
	h := http.Header{}
	Add(h, &carillonv1.Warning{Code: "first", Message: text})
	Add(h, &carillonv1.Warning{Code: "second"})
	joined := strings.Join(h[Header], ", ")
	if strings.ContainsFunc(joined, func(r rune) bool { return r < ' ' || r > '~' }) {
		t.Errorf("the header is %q", joined)
	}
	for _, h := range []http.Header{h, {Header: {"not JSON", joined}}} {
		if got := Read(h); len(got) != 2 || got[0].Message != text || got[1].Code != "second" {
			t.Errorf("%v is read as %v", h, got)
		}
	}
}
