package console

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func TestASessionOpensOnlyUnchangedInTimeAndWithItsKey(t *testing.T) {
	key, end := bytes.Repeat([]byte{1}, 32), time.Unix(2e9, 0)
	sealed, before := seal(key, sessionPurpose, "secret", end), end.Add(-time.Second)
	if got := unseal(key, sessionPurpose, sealed, before); got != "secret" {
		t.Fatalf("the session has the token %q", got)
	}
	for name, token := range map[string]string{
		"at its end":       unseal(key, sessionPurpose, sealed, end),
		"with another key": unseal(bytes.Repeat([]byte{2}, 32), sessionPurpose, sealed, before),
		"without a key":    unseal(nil, sessionPurpose, seal(nil, sessionPurpose, "secret", end), before),
		"when cut short":   unseal(key, sessionPurpose, sealed[:len(sealed)-4], before),
		"when changed":     unseal(key, sessionPurpose, sealed[4:8]+sealed[:4]+sealed[8:], before),
		"for another use":  unseal(key, "other", sealed, before),
		"when empty":       unseal(key, sessionPurpose, "", before),
	} {
		if token != "" {
			t.Errorf("the session opens %s", name)
		}
	}
}

func TestLongNoticesAreShortenedToFitInACookie(t *testing.T) {
	for _, character := range []string{"a", "<", "🔔"} {
		names, w, r := newCookies(""), httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)
		long := notice{Text: strings.Repeat(character, 5000)}
		names.setNotices(w, r, []notice{long, long, long, long, long})
		for _, cookie := range w.Result().Cookies() {
			if r.AddCookie(cookie); len(cookie.Name)+len(cookie.Value) > 4096 {
				t.Errorf("%s: the cookie has %d bytes", character, len(cookie.Value))
			}
		}
		if got := names.takeNotices(httptest.NewRecorder(), r); len(got) == 0 || !strings.HasSuffix(got[0].Text, character+"…") {
			t.Errorf("%s: the notices are %v", character, got)
		}
	}
}
