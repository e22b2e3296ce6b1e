package console

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

// signInTest is a browser, a console with an API that accepts every token, and the console's provider.
type signInTest struct {
	t       *testing.T
	console http.Handler
	jar     *cookiejar.Jar
	// token is what the provider issues, and bearer what the API last received.
	token, bearer string
	// renewal is the only secret that the provider accepts, once. renewals counts its successes.
	renewal  string
	renewals int
}

func (*signInTest) Enabled() bool      { return true }
func (*signInTest) Mode() access.Mode  { return access.Enforce }
func (*signInTest) SigningKey() []byte { return make([]byte, 32) }

func (*signInTest) AuthorizationURL(_ context.Context, a access.SignInAttempt) (string, error) {
	return "oidc-callback?state=" + a.State, nil
}

func (s *signInTest) Redeem(_ context.Context, _ access.SignInAttempt, code string) (access.Session, error) {
	if code == "stall" {
		<-s.t.Context().Done()
		return access.Session{}, access.ErrUnverifiable
	}
	return access.Session{Token: s.token, Expires: time.Now().Add(time.Hour), Renewal: s.renewal}, nil
}

func (s *signInTest) Renew(ctx context.Context, renewal string) (access.Session, error) {
	if renewal != s.renewal {
		return access.Session{}, errors.New("refused")
	}
	s.renewals++
	s.token, s.renewal = fmt.Sprint("token ", s.renewals), fmt.Sprint("renewal ", s.renewals)
	return s.Redeem(ctx, access.SignInAttempt{}, "")
}

func withSignIn(t *testing.T, test func(*testing.T, *signInTest)) {
	synctest.Test(t, func(t *testing.T) {
		s := &signInTest{t: t, token: "token"}
		s.jar, _ = cookiejar.New(nil)
		public, _ := ParsePublicURL("https://jobs.example")
		api := func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "WhoAmI") {
				s.bearer = strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
			}
			w.Header().Set("Content-Type", "application/proto")
		}
		s.console = New(Config{Access: s, SignIn: s, URL: public, API: handlerAPI(http.HandlerFunc(api)), Logger: slog.New(slog.DiscardHandler)})
		test(t, s)
	})
}

// open requests a page through a proxy that terminates TLS, and returns where the response redirects to.
func (s *signInTest) open(page string, status int) string {
	s.t.Helper()
	address, _ := url.Parse("https://jobs.example" + Path + page)
	r, w := httptest.NewRequest(http.MethodGet, Path+page, nil), httptest.NewRecorder()
	for _, cookie := range s.jar.Cookies(address) {
		r.AddCookie(cookie)
	}
	if s.console.ServeHTTP(w, r); w.Code != status {
		s.t.Errorf("%s has status %d, want %d", page, w.Code, status)
	}
	cookies := w.Result().Cookies()
	for _, c := range cookies {
		if len(c.Name)+len(c.Value) > 4096 || strings.HasPrefix(page, "oidc-") && !c.Secure {
			s.t.Errorf("%s sets the cookie %v", page, c)
		}
		c.MaxAge = min(c.MaxAge, 0) // the console itself must enforce the expiry
	}
	s.jar.SetCookies(address, cookies)
	return w.Header().Get("Location")
}

// start returns the address of a new attempt's callback.
func (s *signInTest) start(next string) string {
	return s.open("oidc-start?next="+url.QueryEscape(next), http.StatusSeeOther)
}

func TestACallbackWorksOnceInTimeAndInItsOwnBrowser(t *testing.T) {
	withSignIn(t, func(t *testing.T, s *signInTest) {
		var tabs []string
		for range maxAttempts + 1 {
			tabs = append(tabs, s.start(""))
		}
		time.Sleep(attemptLifetime - time.Second)
		s.open(tabs[0], http.StatusBadRequest)
		s.open(tabs[1], http.StatusSeeOther)
		s.open(tabs[1], http.StatusBadRequest)
		s.open("oidc-callback", http.StatusBadRequest)
		time.Sleep(time.Second)
		s.open(tabs[2], http.StatusBadRequest)
		foreign := s.start("")
		s.jar, _ = cookiejar.New(nil)
		s.start("")
		s.open(foreign, http.StatusBadRequest)
	})
}

func TestASignInReturnsOnlyToAPageOfTheConsole(t *testing.T) {
	withSignIn(t, func(t *testing.T, s *signInTest) {
		longest := "jobs?q=" + strings.Repeat("x", maxNextBytes-len("jobs?q="))
		for next, want := range map[string]string{"jobs?q=a b": "jobs?q=a+b", "//other.example": "./", longest: longest, longest + "x": "jobs"} {
			if got := s.open(s.start(next), http.StatusSeeOther); got != want {
				t.Errorf("%s leads to %s", next, got)
			}
		}
	})
}

func TestASessionHoldsAnyValidTokenUntilItExpires(t *testing.T) {
	withSignIn(t, func(t *testing.T, s *signInTest) {
		const fillsOneCookie = 2964
		for _, size := range []int{maxTokenBytes, fillsOneCookie, fillsOneCookie + 1, 1} {
			s.token = strings.Repeat("x", size)
			s.open(s.start(""), http.StatusSeeOther)
			s.bearer = ""
			if s.open("search", http.StatusOK); s.bearer != s.token {
				t.Errorf("the API received %d of %d bytes", len(s.bearer), size)
			}
		}
		time.Sleep(time.Hour)
		s.open("search", http.StatusSeeOther)
		s.token = strings.Repeat("x", maxTokenBytes+1)
		s.open(s.start(""), http.StatusBadRequest)
	})
}

func TestASignInWaitsWhileTooManyAreAtTheProvider(t *testing.T) {
	withSignIn(t, func(t *testing.T, s *signInTest) {
		for range maxExchanges {
			s.open(s.start(""), http.StatusSeeOther)
			go s.open(s.start("")+"&code=stall", http.StatusServiceUnavailable)
			synctest.Wait()
		}
		s.open(s.start(""), http.StatusServiceUnavailable)
	})
}

func TestThePublicURLIsSpelledAsABrowserSpellsIt(t *testing.T) {
	for address, want := range map[string]string{
		"HTTPS://Jobs.Example:443": "https://jobs.example/console/", "http://[::1]:8080/ops/console": "http://[::1]:8080/ops/console/",
		"jobs.example": "", "https://*.example": "", "https://a:b@jobs.example": "", "https://jobs.example/?a": "",
	} {
		if got, err := ParsePublicURL(address); got.page("") != want || (err == nil) != (want != "") {
			t.Errorf("%s: got %+v, %v", address, got, err)
		}
	}
}

func TestASessionIsRenewedBeforeItsTokenExpiresForTwelveHours(t *testing.T) {
	withSignIn(t, func(t *testing.T, s *signInTest) {
		s.renewal = strings.Repeat("r", access.MaxRenewalBytes)
		s.open(s.start(""), http.StatusSeeOther)
		end := time.Now().Add(sessionLifetime)
		for want := 1; want <= 12; want++ {
			time.Sleep(time.Hour - requestTimeout)
			s.open("search", http.StatusOK)
			if s.open("search", http.StatusOK); s.renewals != want || s.bearer != s.token {
				t.Fatalf("in hour %d: %d renewals, and the API received %q", want, s.renewals, s.bearer)
			}
		}
		time.Sleep(time.Until(end))
		s.open("search", http.StatusSeeOther)
	})
}

func TestConcurrentAndLateRequestsShareARenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all, calls := &renewals{bySecret: map[string]*renewal{}}, 0
		expect := func(want string) {
			got, _ := all.do("secret", func() (access.Session, error) {
				calls++
				time.Sleep(time.Second)
				return access.Session{Token: fmt.Sprint(calls), Expires: time.Now().Add(time.Hour)}, nil
			})
			if got.Token != want {
				t.Errorf("got the token of renewal %q, want %s", got.Token, want)
			}
		}
		var tabs sync.WaitGroup
		for range 3 {
			tabs.Go(func() { expect("1") })
		}
		tabs.Wait()
		expect("1")
		time.Sleep(renewalMemory)
		expect("2")
	})
}
