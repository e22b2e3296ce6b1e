package bench

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

func TestEveryRequestToATargetCarriesItsCredentials(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	for _, c := range []Config{
		{Workload: "due", N: fewJobs, For: 100 * time.Millisecond},
		{Workload: "due", N: fewJobs, For: 100 * time.Millisecond, GoWorker: true},
		{Workload: "accept-one", N: fewJobs},
		{Workload: "read", N: 10, For: 20 * time.Millisecond},
	} {
		t.Run(c.Workload, func(t *testing.T) {
			t.Parallel()
			next := newFake(faults{}).handler()
			s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("Authorization") != "Bearer secret" {
					t.Errorf("%s was requested without the token", r.URL.Path)
				}
				next.ServeHTTP(w, r)
			}))
			s.EnableHTTP2, s.TLS = true, &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
			s.StartTLS()
			defer s.Close()
			c.Target, c.Token, c.TLS = s.Listener.Addr().String(), "secret\n", &tls.Config{RootCAs: x509.NewCertPool()}
			c.TLS.RootCAs.AddCert(s.Certificate())
			if _, err := measure(t, c); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func TestTokenIsNotSentInPlainTextToAnotherMachine(t *testing.T) {
	c := &Config{Target: "scheduler.example:7070", Token: "secret"}
	if _, err := targetEndpoint(c); !errors.Is(err, client.ErrPlaintextToken) {
		t.Errorf("got %v, want ErrPlaintextToken", err)
	}
	c.PlaintextToken = true
	if _, err := targetEndpoint(c); err != nil {
		t.Errorf("with PlaintextToken: %v", err)
	}
}

func TestResultsOmitTheToken(t *testing.T) {
	t.Setenv("CARILLON_TOKEN", "secret")
	if got := fmt.Sprint(settings(&Config{Token: "secret"})); strings.Contains(got, "secret") {
		t.Errorf("settings: %s", got)
	}
}

func TestSecuritySettingsMustFitTheKindOfServer(t *testing.T) {
	for field, c := range map[string]Config{
		"secure: ":  {Workload: "due", Target: "localhost:1", Secure: true},
		"encrypt: ": {Workload: "due", Target: "localhost:1", Encrypt: true},
		"target: ":  {Workload: "due", Token: "secret"},
	} {
		if err := c.Validate(); err == nil || !strings.HasPrefix(err.Error(), field) {
			t.Errorf("got %v, want an error that starts with %q", err, field)
		}
	}
}

func TestAllKeepsTheSecuritySettings(t *testing.T) {
	for _, p := range slices.Concat(plannedRuns, clusterRuns) {
		if c := p.config(Config{Workload: All, Secure: true, Encrypt: true}); !c.Secure || !c.Encrypt {
			t.Errorf("%s runs without them", p.name)
		}
	}
}
