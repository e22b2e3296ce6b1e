package identity

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
)

func newMonitor(t *testing.T, providers ...*Provider) *Monitor {
	return &Monitor{Store: newCluster(t, 1).open(t, 0), Providers: providers, Alarms: alarm.NewBoard(quiet, func() int64 { return 0 })}
}

func TestTheExpiryAlarmCoversTheEndOfATokensLife(t *testing.T) {
	end := time.Unix(2e9, 0)
	for lifetime, notice := range map[time.Duration]time.Duration{90 * 24 * time.Hour: expiryNotice, time.Hour: 6 * time.Minute} {
		m := newMonitor(t)
		for name, expires := range map[string]time.Time{"etl": end, "permanent": {}} {
			_, err := m.Store.CreateToken(t.Context(), access.Token{Name: name, Hash: access.HashOf(name), Created: end.Add(-lifetime), Expires: expires})
			must(t, err)
		}
		for left, want := range map[time.Duration]int{notice + time.Second: 0, notice: 1, time.Second: 1, 0: 0} {
			if m.updateAlarms(end.Add(-left)); len(m.Alarms.List()) != want {
				t.Errorf("with %v of %v left, the alarms are %v", left, lifetime, m.Alarms.List())
			}
		}
	}
}

func TestTheExpiryAlarmNamesAnExpiredTokenWhileItIsInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMonitor(t)
		for _, name := range []string{"worker", "unused"} {
			_, err := m.Store.CreateToken(t.Context(), access.Token{Name: name, Hash: access.HashOf(name), Expires: time.Now().Add(time.Hour)})
			must(t, err)
		}
		time.Sleep(2 * time.Hour)
		a := &Authenticator{Store: m.Store, Admin: &AdminToken{}}
		if _, err := a.Authenticate(&http.Request{Header: http.Header{"Authorization": {"Bearer worker"}}}); err == nil {
			t.Fatal("the expired token is accepted")
		}
		m.updateAlarms(time.Now().Add(expiredUseMemory - time.Second))
		if alarms := m.Alarms.List(); len(alarms) != 1 || !strings.HasSuffix(alarms[0].Message, "still in use: worker") {
			t.Errorf("while the token is in use, the alarms are %v", alarms)
		}
		m.updateAlarms(time.Now().Add(expiredUseMemory))
		if alarms := m.Alarms.List(); len(alarms) != 0 {
			t.Errorf("after its last use, the alarms are %v", alarms)
		}
	})
}

func TestTheNumberOfTokenMetricsIsLimited(t *testing.T) {
	m := newMonitor(t)
	for n := range maxTokenSeries + 1 {
		name := fmt.Sprint(n)
		_, err := m.Store.CreateToken(t.Context(), access.Token{Name: name, Hash: access.HashOf(name), Expires: time.Now().Add(time.Hour)})
		must(t, err)
	}
	metrics := make(chan prometheus.Metric, maxTokenSeries+1)
	if m.Collect(metrics); len(metrics) != maxTokenSeries {
		t.Errorf("there are %d series", len(metrics))
	}
}

func TestTheIssuerAlarmLastsAsLongAsTheOutage(t *testing.T) {
	i := startIssuer(t, false)
	p, err := NewProvider(IssuerConfig{URL: i.URL, Audience: "carillon", CAFile: i.caFile}, quiet)
	must(t, err)
	m := newMonitor(t, p)
	for _, isDown := range []bool{false, true, false} {
		i.down.Store(isDown)
		p.fetch(t.Context())
		if m.updateAlarms(time.Now()); (len(m.Alarms.List()) > 0) != isDown {
			t.Errorf("down: %t, alarms: %v", isDown, m.Alarms.List())
		}
	}
}
