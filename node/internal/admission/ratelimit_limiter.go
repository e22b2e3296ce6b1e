package admission

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

// failureRate is the built-in limit on failed authentications per second from one address.
const failureRate = 100

// RateKind identifies one of the limits.
type RateKind uint8

// The limits on calls by address, identity and tenant, and on failed authentications by address.
const (
	ByAddress RateKind = iota
	ByIdentity
	ByTenant
	ByFailure
	kinds
)

// reasons are the formats of access.Limited.Reason. They abbreviate names, which come from callers.
var reasons = [kinds]string{
	ByAddress:  "address %.64s exceeds %d calls per second",
	ByIdentity: "identity %.128q exceeds %d calls per second",
	ByTenant:   "tenant %.128q exceeds %d calls per second",
	ByFailure:  "address %.64s exceeds %d failed authentications per second",
}

// RateLimiter implements [access.Limiter]. It uses the machine's monotonic clock, also on a node with a virtual clock.
type RateLimiter struct {
	limits  RateLimits
	proxies proxies

	mu     sync.Mutex
	tables [kinds]*table

	denials, notFound *burstDetector
	// burstBegan wakes Run, so that an alarm is raised at once but not on a request's goroutine.
	burstBegan loop.Signal

	limited   [kinds]atomic.Uint64
	incidents [access.NotFound + 1]atomic.Uint64
}

// NewRateLimiter returns a limiter. It raises alarms only while Run runs.
func NewRateLimiter(limits RateLimits) (*RateLimiter, error) {
	if err := limits.Validate(); err != nil {
		return nil, err
	}
	trusted, err := parseProxies(limits.TrustedProxies)
	if err != nil {
		return nil, err
	}
	return &RateLimiter{
		limits: limits, proxies: trusted, burstBegan: loop.NewSignal(),
		tables: [kinds]*table{
			ByAddress: newTable(limits.Address), ByIdentity: newTable(limits.Identity), ByTenant: newTable(limits.Tenant),
			ByFailure: newTable(failureRate),
		},
		denials:  newBurstDetector("denials", "denied calls", denialThreshold),
		notFound: newBurstDetector("not-found", "not-found responses", notFoundThreshold),
	}, nil
}

// Address implements [access.Limiter].
func (l *RateLimiter) Address(r *http.Request) string { return l.proxies.origin(r) }

// account names the bucket of one key under one limit.
type account struct {
	kind RateKind
	key  string
}

// TakeCaller implements [access.Limiter].
func (l *RateLimiter) TakeCaller(c access.Caller, n int) error {
	accounts := make([]account, 0, 2)
	if l.limits.Address > 0 {
		accounts = append(accounts, account{ByAddress, networkOf(c.Address)})
	}
	if l.limits.Identity > 0 && c.Identity != access.Anonymous {
		accounts = append(accounts, account{ByIdentity, c.Identity})
	}
	return l.take(n, accounts...)
}

// TakeTenant implements [access.Limiter].
func (l *RateLimiter) TakeTenant(tenant string, n int) error {
	if l.limits.Tenant == 0 {
		return nil
	}
	return l.take(n, account{ByTenant, tenant})
}

// TakeFailure implements [access.Limiter].
func (l *RateLimiter) TakeFailure(address string) error {
	return l.take(1, account{ByFailure, networkOf(address)})
}

// take charges n calls to all of the accounts or to none. A refusal names the account with the longest delay.
func (l *RateLimiter) take(n int, accounts ...account) error {
	if n <= 0 || len(accounts) == 0 {
		return nil
	}
	exceeded, delay := l.tryCharge(n, accounts)
	if delay == 0 {
		return nil
	}
	l.limited[exceeded.kind].Add(1)
	return &access.Limited{
		Reason: fmt.Sprintf(reasons[exceeded.kind], exceeded.key, l.tables[exceeded.kind].perSecond), RetryAfter: delay,
	}
}

func (l *RateLimiter) tryCharge(n int, accounts []account) (exceeded account, longest time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now() // read under the lock, so that no bucket sees time run backwards
	buckets := make([]bucket, 0, kinds)
	for _, a := range accounts {
		b := l.tables[a.kind].bucket(now, a.key)
		if delay := b.delay(now); delay > longest {
			exceeded, longest = a, delay
		}
		buckets = append(buckets, b)
	}
	if longest == 0 {
		for _, b := range buckets {
			b.charge(now, n)
		}
	}
	return exceeded, longest
}

// Observe implements [access.Limiter]. WouldDeny raises no alarm, because it is expected while a cluster is in report mode.
func (l *RateLimiter) Observe(c access.Caller, incident access.Incident) {
	l.incidents[incident].Add(1)
	began := false
	switch incident {
	case access.Unauthenticated, access.Denied:
		began = l.denials.add(c)
	case access.NotFound:
		began = l.notFound.add(c)
	}
	if began {
		l.burstBegan.Notify()
	}
}

// Run raises and clears the alarms for bursts until ctx ends.
func (l *RateLimiter) Run(ctx context.Context, alarms *alarm.Board) error {
	ticker := time.NewTicker(burstInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-l.burstBegan:
		case <-ticker.C:
			l.denials.advance()
			l.notFound.advance()
		}
		l.denials.report(alarms)
		l.notFound.report(alarms)
	}
}

// Limited returns the number of calls that a limit has refused.
func (l *RateLimiter) Limited(kind RateKind) uint64 { return l.limited[kind].Load() }

// Incidents returns the number of times that an incident was observed.
func (l *RateLimiter) Incidents(incident access.Incident) uint64 { return l.incidents[incident].Load() }
