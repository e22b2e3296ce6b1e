package console

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

// A session is two sealed cookies: its token, and the secret that renews the token. Nodes store neither, so any of them can renew
// it. The API checks the token on each call, so revoking it ends the session.

const (
	// renewalPurpose selects the key of the second cookie.
	renewalPurpose = "renewal"
	// A node remembers up to maxRenewals outcomes for renewalMemory, for the requests that a browser sent with its previous cookies.
	renewalMemory = 30 * time.Second
	maxRenewals   = 1024
)

// storeSession sets the cookies of a session that lasts until end at most.
func (r *request) storeSession(key []byte, s access.Session, end time.Time) {
	lifetime, renewal := min(time.Until(end), tokenLifetime(s)), ""
	if s.Renewal != "" {
		renewal = seal(key, renewalPurpose, fmt.Sprintf("%d %s", end.Unix(), s.Renewal), end)
	}
	r.console.cookies.session.set(r.w, r.in, seal(key, sessionPurpose, s.Token, time.Now().Add(lifetime)), lifetime)
	r.console.cookies.renewal.set(r.w, r.in, renewal, time.Until(end))
}

// tokenLifetime returns how long to use a session's token. It is renewed early, so that it does not expire during a request.
func tokenLifetime(s access.Session) time.Duration {
	left := time.Until(s.Expires)
	if s.Renewal == "" {
		return left
	}
	return left - min(requestTimeout, left/2)
}

func (r *request) endSession() {
	r.console.cookies.session.set(r.w, r.in, "", 0)
	r.console.cookies.renewal.set(r.w, r.in, "", 0)
}

// sessionToken returns the token of the visitor's session, or "" if there is none. It renews a token that has expired. A failed
// renewal leaves the cookies alone: the provider may recover, or another node may just have replaced them.
func (r *request) sessionToken() (string, error) {
	c, key := r.console, r.console.cfg.Access.SigningKey()
	if token := unseal(key, sessionPurpose, c.cookies.session.get(r.in), time.Now()); token != "" {
		return token, nil
	}
	endText, secret, isRenewable := strings.Cut(unseal(key, renewalPurpose, c.cookies.renewal.get(r.in), time.Now()), " ")
	if !isRenewable || !c.cfg.SignIn.Enabled() {
		return "", nil
	}
	session, err := c.renewals.do(secret, func() (access.Session, error) {
		// Other requests share the outcome, so it must not depend on this one's connection.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.ctx), requestTimeout)
		defer cancel()
		if err := c.exchanges.acquire(ctx, "sign-ins"); err != nil {
			return access.Session{}, fmt.Errorf("%w: %s", access.ErrUnverifiable, messageOf(err))
		}
		defer c.exchanges.release()
		return c.cfg.SignIn.Renew(ctx, secret)
	})
	if err != nil {
		return "", err
	}
	if err := checkTokenSize(session.Token); err != nil {
		return "", err
	}
	end, _ := strconv.ParseInt(endText, 10, 64) // storeSession wrote it
	r.usePublicScheme()
	r.storeSession(key, session, time.Unix(end, 0))
	return session.Token, nil
}

// renewals lets the requests of a browser's tabs share one renewal, because a provider may accept a refresh token only once. It is
// safe for concurrent use.
type renewals struct {
	mu       sync.Mutex
	bySecret map[string]*renewal
}

type renewal struct {
	// done is closed once session and err are set.
	done    chan struct{}
	session access.Session
	err     error
	// forgetAt is guarded by renewals.mu.
	forgetAt time.Time
}

// do returns the outcome of a current or recent renewal with the same secret, or else that of renew.
func (all *renewals) do(secret string, renew func() (access.Session, error)) (access.Session, error) {
	r, isNew := all.join(secret)
	if !isNew {
		<-r.done
		return r.session, r.err
	}
	defer close(r.done)
	r.session, r.err = renew()
	memory := renewalMemory
	if r.err == nil {
		memory = min(memory, tokenLifetime(r.session))
	} else if errors.Is(r.err, access.ErrUnverifiable) {
		memory = 0
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	r.forgetAt = time.Now().Add(memory)
	return r.session, r.err
}

func (all *renewals) join(secret string) (r *renewal, isNew bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(all.bySecret, func(_ string, r *renewal) bool { return !now.Before(r.forgetAt) })
	if r = all.bySecret[secret]; r != nil {
		return r, false
	}
	r = &renewal{done: make(chan struct{}), forgetAt: now.Add(requestTimeout)}
	if len(all.bySecret) < maxRenewals {
		all.bySecret[secret] = r
	}
	return r, true
}
