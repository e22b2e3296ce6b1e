package identity

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

const (
	monitorEvery = time.Second
	// expiryNotice is how long before a token's end the alarm is raised, unless a tenth of its lifetime is less.
	expiryNotice = 7 * 24 * time.Hour
	// maxTokenSeries limits the tokens that have a metric.
	maxTokenSeries = 100
)

var (
	descIssuerUp = prometheus.NewDesc("carillon_oidc_issuer_up",
		"1 if the last fetch of the issuer's keys succeeded.", []string{"issuer"}, nil)
	descTokenExpiry = prometheus.NewDesc("carillon_token_expiry_timestamp_seconds",
		"When an API token expires, in Unix time, for the 100 that expire next.", []string{"token"}, nil)
)

// Monitor reports stale access records, unavailable issuers and expiring API tokens, as alarms and as a prometheus.Collector.
type Monitor struct {
	Store     *Store
	Providers Providers
	Alarms    *alarm.Board
}

// Run keeps the alarms up to date until ctx ends.
func (m *Monitor) Run(ctx context.Context) error {
	for running := true; running; running = loop.NextTick(ctx, monitorEvery) {
		m.updateAlarms(time.Now())
	}
	return nil
}

func (m *Monitor) updateAlarms(now time.Time) {
	stale := m.Store.stalenessAlarm(now)
	m.Alarms.Set("access-stale", stale != "", stale)
	var down, expiring []string
	for _, p := range m.Providers {
		if err := p.keys.Load().err; err != nil {
			down = append(down, fmt.Sprintf("%s (%.400s)", p.issuer.URL, err))
		}
	}
	m.Alarms.Set("oidc-issuer", len(down) > 0, "cannot fetch the keys of "+alarm.Join(down))
	for _, t := range m.yetToExpire(now) {
		if t.Expires.Sub(now) <= min(expiryNotice, t.Expires.Sub(t.Created)/10) {
			expiring = append(expiring, t.Name+" at "+t.Expires.UTC().Format(time.RFC3339))
		}
	}
	var problems []string
	if names := m.Store.expiredUses.recent(now); len(names) > 0 {
		problems = append(problems, "API tokens have expired but are still in use: "+alarm.Join(names))
	}
	if len(expiring) > 0 {
		problems = append(problems, "API tokens are about to expire: "+alarm.Join(expiring))
	}
	m.Alarms.Set("token-expiry", len(problems) > 0, strings.Join(problems, "; "))
}

// yetToExpire returns the tokens that expire after now, earliest first.
func (m *Monitor) yetToExpire(now time.Time) (tokens []*access.Token) {
	all := m.Store.current.Load().tokens
	for i := range all {
		if all[i].Expires.After(now) {
			tokens = append(tokens, &all[i])
		}
	}
	slices.SortFunc(tokens, func(a, b *access.Token) int { return a.Expires.Compare(b.Expires) })
	return tokens
}

func (m *Monitor) Describe(out chan<- *prometheus.Desc) {
	out <- descIssuerUp
	out <- descTokenExpiry
}

func (m *Monitor) Collect(out chan<- prometheus.Metric) {
	for _, p := range m.Providers {
		up := 0.0
		if keys := p.keys.Load(); keys.err == nil && keys.document != nil {
			up = 1
		}
		out <- prometheus.MustNewConstMetric(descIssuerUp, prometheus.GaugeValue, up, p.issuer.URL)
	}
	tokens := m.yetToExpire(time.Now())
	for _, t := range tokens[:min(len(tokens), maxTokenSeries)] {
		out <- prometheus.MustNewConstMetric(descTokenExpiry, prometheus.GaugeValue, float64(t.Expires.Unix()), t.Name)
	}
}
