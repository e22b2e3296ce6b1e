package admission

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

var (
	alice = access.Caller{Identity: "token:alice", Address: "192.0.2.1"}
	bob   = access.Caller{Identity: "token:bob", Address: "192.0.2.2"}
)

func anonymous(address string) access.Caller {
	return access.Caller{Identity: access.Anonymous, Address: address}
}

func newLimiter(t testing.TB, limits RateLimits) *RateLimiter {
	t.Helper()
	l, err := NewRateLimiter(limits)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func admitted(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("refused: %v", err)
	}
}

func refused(t *testing.T, err error) *access.Limited {
	t.Helper()
	var limited *access.Limited
	if !errors.As(err, &limited) {
		t.Fatalf("got %v, want a rate limit", err)
	}
	return limited
}

func TestEachLimitAdmitsOneSecondOfCallsAndThenItsRate(t *testing.T) {
	for _, c := range []struct {
		kind   RateKind
		limits RateLimits
		take   func(*RateLimiter, access.Caller) error
		reason string
	}{
		{ByAddress, RateLimits{Address: 100}, func(l *RateLimiter, c access.Caller) error { return l.TakeCaller(c, 1) },
			"address 192.0.2.1 exceeds 100 calls per second"},
		{ByIdentity, RateLimits{Identity: 100}, func(l *RateLimiter, c access.Caller) error { return l.TakeCaller(c, 1) },
			`identity "token:alice" exceeds 100 calls per second`},
		{ByTenant, RateLimits{Tenant: 100}, func(l *RateLimiter, c access.Caller) error { return l.TakeTenant(c.Identity[6:], 1) },
			`tenant "alice" exceeds 100 calls per second`},
		{ByFailure, RateLimits{}, func(l *RateLimiter, c access.Caller) error { return l.TakeFailure(c.Address) },
			"address 192.0.2.1 exceeds 100 failed authentications per second"},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newLimiter(t, c.limits)
			for range 100 {
				admitted(t, c.take(l, alice))
			}
			for range 50 {
				if got := refused(t, c.take(l, alice)); got.Reason != c.reason || got.RetryAfter != 10*time.Millisecond {
					t.Fatalf("got %+v, want %q and 10ms", got, c.reason)
				}
				time.Sleep(10 * time.Millisecond)
				admitted(t, c.take(l, alice))
			}
			admitted(t, c.take(l, bob))
			if got := l.Limited(c.kind); got != 50 {
				t.Errorf("%s: counted %d refusals, want 50", c.reason, got)
			}
		})
	}
}

func TestRetryAfterIsExact(t *testing.T) {
	for _, rate := range []int{1, 3, 7, 1000, 99_991, maxRate} {
		synctest.Test(t, func(t *testing.T) {
			l := newLimiter(t, RateLimits{Tenant: rate})
			admitted(t, l.TakeTenant("acme", rate))
			for n := 1; n <= 1000; n += 37 {
				time.Sleep(refused(t, l.TakeTenant("acme", n)).RetryAfter - time.Nanosecond)
				refused(t, l.TakeTenant("acme", n))
				time.Sleep(time.Nanosecond)
				admitted(t, l.TakeTenant("acme", n))
			}
		})
	}
}

func TestBatchLargerThanTheBurstPassesAndIsPaidForAfterwards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLimiter(t, RateLimits{Identity: 10})
		admitted(t, l.TakeCaller(alice, 1000))
		if got := refused(t, l.TakeCaller(alice, 1)).RetryAfter; got != 99100*time.Millisecond {
			t.Errorf("retry after %v, want 99.1s", got)
		}
		time.Sleep(time.Hour)
		admitted(t, l.TakeCaller(alice, 10))
		refused(t, l.TakeCaller(alice, 1)) // the batch has not enlarged the bucket
	})
}

func TestRefusalChargesNeitherAddressNorIdentity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLimiter(t, RateLimits{Address: 10, Identity: 5})
		admitted(t, l.TakeCaller(alice, 5))
		for range 100 {
			refused(t, l.TakeCaller(alice, 1))
		}
		for range 5 {
			admitted(t, l.TakeCaller(anonymous(alice.Address), 1))
		}
		for range 100 {
			refused(t, l.TakeCaller(access.Caller{Identity: bob.Identity, Address: alice.Address}, 1))
		}
		admitted(t, l.TakeCaller(bob, 1))
		if got := refused(t, l.TakeCaller(alice, 1)).RetryAfter; got != 200*time.Millisecond {
			t.Errorf("retry after %v, want the longer of the two delays, 200ms", got)
		}
	})
}

func TestAnonymousCallersShareNoIdentityLimit(t *testing.T) {
	l := newLimiter(t, RateLimits{Identity: 1})
	for range 10 {
		admitted(t, l.TakeCaller(anonymous(alice.Address), 1))
	}
}

func TestFailedAuthenticationsDoNotLimitValidCalls(t *testing.T) {
	l := newLimiter(t, RateLimits{Address: 1})
	for l.TakeFailure(alice.Address) == nil {
	}
	admitted(t, l.TakeCaller(alice, 1))
}

func TestIPv6AddressesAreLimitedPerNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLimiter(t, RateLimits{Address: 1})
		admitted(t, l.TakeCaller(anonymous("2001:db8:0:1::1"), 1))
		if got := refused(t, l.TakeCaller(anonymous("2001:db8:0:1:ffff::2"), 1)).Reason; !strings.Contains(got, "2001:db8:0:1::/64") {
			t.Errorf("the reason does not name the network: %s", got)
		}
		admitted(t, l.TakeCaller(anonymous("2001:db8::1"), 1))
		admitted(t, l.TakeCaller(anonymous("::ffff:192.0.2.1"), 1))
		admitted(t, l.TakeCaller(anonymous("::ffff:192.0.2.2"), 1))
		refused(t, l.TakeCaller(anonymous("192.0.2.1"), 1))
	})
}

func TestFloodOfKeysResetsNoBucketAndIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLimiter(t, RateLimits{Tenant: 1})
		table := l.tables[ByTenant]
		admitted(t, l.TakeTenant("acme", 60))
		for round := range 3 {
			passed := 0
			for i := range 3 * maxBuckets {
				if l.TakeTenant(fmt.Sprint(round, "-", i), 1) == nil {
					passed++
				}
			}
			if len(table.own) != maxBuckets || len(table.shared) != sharedBuckets || passed != maxBuckets-1+sharedBuckets {
				t.Fatalf("%d calls passed, with %d own and %d shared buckets", passed, len(table.own), len(table.shared))
			}
			if got, want := refused(t, l.TakeTenant("acme", 1)).RetryAfter, time.Duration(60-round)*time.Second; got != want {
				t.Fatalf("retry after %v, want %v", got, want)
			}
			time.Sleep(time.Second)
		}
		admitted(t, l.TakeTenant("new", 1))
		if len(table.own) != 2 {
			t.Errorf("%d buckets remain after the flood, want 2", len(table.own))
		}
	})
}

func TestDebtInASharedBucketOutlastsTheFlood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLimiter(t, RateLimits{Tenant: 1})
		for i := range maxBuckets {
			admitted(t, l.TakeTenant(fmt.Sprint(i), 1))
		}
		admitted(t, l.TakeTenant("acme", 60))
		time.Sleep(59 * time.Second)
		refused(t, l.TakeTenant("acme", 1))
		time.Sleep(time.Second)
		admitted(t, l.TakeTenant("acme", 1))
	})
}

func TestConcurrentCallsShareOneBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLimiter(t, RateLimits{Address: 500, Identity: 500})
		var passed atomic.Int64
		var callers sync.WaitGroup
		for range 8 {
			callers.Go(func() {
				for range 200 {
					if l.TakeCaller(alice, 1) == nil {
						passed.Add(1)
					}
				}
			})
		}
		if callers.Wait(); passed.Load() != 500 {
			t.Errorf("%d calls passed, want 500", passed.Load())
		}
	})
}

func TestWithoutLimitsNothingIsRefusedOrAllocated(t *testing.T) {
	l, r := newLimiter(t, RateLimits{}), &http.Request{RemoteAddr: "[2001:db8::1]:4000"}
	if allocations := testing.AllocsPerRun(100, func() {
		admitted(t, l.TakeCaller(access.Caller{Identity: alice.Identity, Address: l.Address(r)}, maxRate))
		admitted(t, l.TakeTenant("acme", maxRate))
	}); allocations > 0 {
		t.Errorf("%v allocations per call", allocations)
	}
}

func TestInvalidLimitsNameTheirFlag(t *testing.T) {
	for flag, limits := range map[string]RateLimits{
		"rate-limit-address:": {Address: -1}, "rate-limit-identity:": {Identity: maxRate + 1}, "rate-limit-tenant:": {Tenant: -1},
		"trusted-proxy:": {TrustedProxies: []string{"proxy.example"}},
	} {
		if _, err := NewRateLimiter(limits); err == nil || !strings.HasPrefix(err.Error(), flag) {
			t.Errorf("%+v: got %v, want an error that starts with %q", limits, err, flag)
		}
	}
}
