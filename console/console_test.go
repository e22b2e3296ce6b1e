package console

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
	"testing/synctest"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

type openAccess struct{}

func (openAccess) Mode() access.Mode  { return access.Off }
func (openAccess) SigningKey() []byte { return nil }

// emptyAPIConsole returns a console whose API responds to every call with an empty message, after passing its name to onCall.
func emptyAPIConsole(onCall func(method string)) http.Handler {
	api := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		onCall(path.Base(r.URL.Path))
		w.Header().Set("Content-Type", "application/proto")
	})
	return New(Config{Access: openAccess{}, SignIn: access.NoSignIn{}, Logger: slog.New(slog.DiscardHandler), API: handlerAPI(api)})
}

// previewRequest returns a request that submits a form of the given size, which is -1 if it is unknown.
func previewRequest(body io.Reader, size int64) *http.Request {
	r := httptest.NewRequest(http.MethodPost, Path+"job-preview", body)
	r.ContentLength = size
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.AddCookie(&http.Cookie{Name: newCookies("").formToken, Value: "token"})
	return r
}

func statusOf(h http.Handler, r *http.Request) int {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Code
}

func TestSlowUploadsKeepOnlyOtherLargeFormsWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := emptyAPIConsole(func(string) {})
		stall := func(n int, size int64) {
			for range n {
				body, sender := io.Pipe()
				t.Cleanup(func() { sender.Close() })
				go statusOf(h, previewRequest(body, size))
			}
			synctest.Wait()
		}
		submit := func(size, want int) {
			t.Helper()
			const start = formTokenField + "=token&padding="
			form := strings.NewReader(start + strings.Repeat("x", size-len(start)))
			if got := statusOf(h, previewRequest(form, int64(size))); got != want {
				t.Errorf("a form of %d bytes has status %d, want %d", size, got, want)
			}
		}
		stall(maxRequests, 100)
		stall(maxLargeForms-1, maxFormBytes)
		submit(maxSmallFormBytes+1, http.StatusOK)
		stall(1, -1)
		submit(maxSmallFormBytes, http.StatusOK)
		if got := statusOf(h, httptest.NewRequest(http.MethodGet, Path+"workers", nil)); got != http.StatusOK {
			t.Errorf("a page has status %d", got)
		}
		submit(maxSmallFormBytes+1, http.StatusServiceUnavailable)
	})
}

func TestAPageWaitsWhileTooManyAreBeingBuilt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := emptyAPIConsole(func(method string) {
			if method == "ListWorkers" {
				<-t.Context().Done()
			}
		})
		open := func(page string) int { return statusOf(h, httptest.NewRequest(http.MethodGet, Path+page, nil)) }
		for i := range maxRequests {
			if got := open("search"); got != http.StatusOK {
				t.Fatalf("beside %d other pages, the status is %d", i, got)
			}
			go open("workers")
			synctest.Wait()
		}
		if got := open("search"); got != http.StatusServiceUnavailable {
			t.Errorf("beside %d other pages, the status is %d", maxRequests, got)
		}
	})
}

func TestSingleSignOnIsNotOfferedWithoutAProvider(t *testing.T) {
	h := emptyAPIConsole(func(string) {})
	for page, want := range map[string]int{"sign-in": http.StatusOK, "oidc-start": http.StatusNotFound, "oidc-callback": http.StatusNotFound} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, Path+page, nil))
		if w.Code != want || page == "sign-in" && strings.Contains(w.Body.String(), "oidc-start") {
			t.Errorf("%s: status %d, %s", page, w.Code, w.Body)
		}
	}
}

// handlerAPI returns a transport whose calls h serves.
func handlerAPI(h http.Handler) connect.Transport {
	return connecthttp.NewTransport(handlerClient{h}, "http://localhost")
}

type handlerClient struct{ http.Handler }

func (c handlerClient) Do(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	c.ServeHTTP(w, r)
	return w.Result(), nil
}
