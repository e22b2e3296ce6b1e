package relay

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestARenewedSecretIsUsedAndAnInvalidOneIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		name, first, second := filepath.Join(t.TempDir(), "secret"), strings.Repeat("1", 16), strings.Repeat("2", 16)
		write := func(text string) {
			if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			time.Sleep(secretRefresh)
		}
		write(first)
		files, err := openSecretFiles([]string{name}, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		for _, step := range []struct{ content, want string }{{second, second}, {"short", second}, {first, first}} {
			write(step.content)
			if keys, err := files.current(); string(keys[0]) != step.want || (err == nil) != (step.content == step.want) {
				t.Errorf("with %q in the file, the key is %q: %v", step.content, keys[0], err)
			}
		}
	})
}

func TestAnOutageIsReportedOnceTheBreakerOpensAndThenExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, err := New(Config{URL: "https://u:hidden@a.example/hidden", Timeout: time.Second, Failures: 2, Pause: time.Second, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{"<nil>", "post to a.example: status 500"} {
			done, _, _ := r.breaker.allow()
			done(errUnavailable)
			r.recordHealth(response{sent: true, status: 500, body: []byte("hidden")}, errUnavailable)
			if got := fmt.Sprint(r.Err()); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		}
		if time.Sleep(time.Second + outageMemory); r.Err() != nil {
			t.Errorf("an idle relay still reports %v", r.Err())
		}
	})
}
