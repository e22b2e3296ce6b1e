package identity

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/internal/access"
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
