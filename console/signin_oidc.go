package console

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

// Signing in through OpenID Connect takes two requests. startOIDC seals the attempt's secrets into a cookie that is named after its
// state, and sends the browser to the provider. finishOIDC opens that cookie on whichever node the browser returns to, and exchanges
// the code for the ID token that becomes the session.

const (
	attemptLifetime = 10 * time.Minute
	// These limit a browser's unfinished attempts and the address that each returns to, and so the size of its Cookie header.
	maxAttempts  = 4
	maxNextBytes = 512
	// maxExchanges limits the calls to the provider that anonymous visitors can cause at once.
	maxExchanges = 16
)

var errNoOIDC = &problem{
	Status: http.StatusNotFound, Title: "Single sign-on is not set up", Message: "This node was started without --oidc-client-id.",
	Hint: "Every node needs the same OIDC settings.",
}

// usePublicScheme is for a browser that is at Config.URL, which gives its scheme even if a proxy does not report that.
func (r *request) usePublicScheme() {
	if strings.HasPrefix(r.console.cfg.URL.Origin, "https:") {
		r.in = r.in.Clone(r.in.Context())
		r.in.Header.Set("X-Forwarded-Proto", "https")
	}
}

// oidcPage wraps a step of the flow.
func oidcPage(step func(r *request, clusterKey []byte) error) func(*request) error {
	return func(r *request) error {
		cfg := &r.console.cfg
		if !cfg.SignIn.Enabled() {
			return errNoOIDC
		}
		key := cfg.Access.SigningKey()
		if key == nil {
			return errNoSessions
		}
		r.usePublicScheme()
		if err := step(r, key); err != nil {
			p := problemOf(err)
			return r.renderSignIn(p.Status, signInForm{ProviderError: p.Message})
		}
		return nil
	}
}

func startOIDC(r *request, clusterKey []byte) error {
	c := r.console
	attempt := access.SignInAttempt{
		RedirectURL: c.cfg.URL.page("oidc-callback"), State: rand.Text(), Nonce: rand.Text(),
		Verifier: rand.Text() + rand.Text(), // PKCE requires at least 43 characters
	}
	address, err := c.cfg.SignIn.AuthorizationURL(r.ctx, attempt)
	if err != nil {
		return providerProblem(err)
	}
	next := ownPage(r.value("next"), "./")
	if len(next) > maxNextBytes {
		next, _, _ = strings.Cut(next, "?")
	}
	earlier := cookiesWithPrefix(r.in, c.cookies.attemptPrefix) // browsers send the oldest first
	for _, name := range earlier[:max(0, len(earlier)+1-maxAttempts)] {
		setCookie(r.w, r.in, name, "", 0)
	}
	name, secrets := c.cookies.attemptPrefix+attempt.State, attempt.Nonce+" "+attempt.Verifier+" "+next
	setCookie(r.w, r.in, name, seal(clusterKey, name, secrets, time.Now().Add(attemptLifetime)), attemptLifetime)
	redirect(r.w, address)
	return nil
}

func finishOIDC(r *request, clusterKey []byte) error {
	c := r.console
	name := c.cookies.attemptPrefix + r.value("state")
	secrets := strings.Fields(unseal(clusterKey, name, cookieValue(r.in, name), time.Now()))
	if len(secrets) != 3 {
		return badInput("this sign-in has expired, was already used, or began in another browser. Try again; the console needs cookies")
	}
	setCookie(r.w, r.in, name, "", 0)
	attempt := access.SignInAttempt{RedirectURL: c.cfg.URL.page("oidc-callback"), State: r.value("state"), Nonce: secrets[0], Verifier: secrets[1]}
	r.form.Set("next", secrets[2])
	if reason := r.value("error"); reason != "" {
		if reason == "invalid_scope" {
			reason += " (check --oidc-scope; groups usually come from a setting at the provider, not from a scope)"
		}
		return providerProblem(fmt.Errorf("the identity provider did not sign you in: %.300s", strings.TrimSpace(reason+". "+r.value("error_description"))))
	}
	if err := c.exchanges.acquire(r.ctx, "sign-ins"); err != nil {
		return err
	}
	defer c.exchanges.release()
	session, err := c.cfg.SignIn.Redeem(r.ctx, attempt, r.value("code"))
	if err != nil {
		return providerProblem(err)
	}
	return r.startSession(session)
}

func providerProblem(err error) *problem {
	status := http.StatusUnauthorized
	if errors.Is(err, access.ErrUnverifiable) {
		status = http.StatusServiceUnavailable
	}
	return &problem{Status: status, Message: sentence(err.Error())}
}
