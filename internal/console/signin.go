package console

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"connectrpc.com/connect"

	"github.com/carillon-scheduler/carillon/internal/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxSignInBytes limits the forms that anyone may submit.
const maxSignInBytes = 64 << 10

// identify finds out who the visitor is and what it may do. An Authorization header, which an authenticating proxy may have added,
// takes precedence over the session cookie, and both over a client certificate.
func (r *request) identify() error {
	r.caller.authorization = r.in.Header["Authorization"]
	if len(r.caller.authorization) == 0 || !strings.HasPrefix(strings.ToLower(r.caller.authorization[0]), "bearer ") {
		token := openSession(r.console.cfg.Access.SigningKey(), cookieValue(r.in, r.console.cookies.session), time.Now())
		if r.hasSession = token != ""; r.hasSession {
			r.caller.authorization = []string{"Bearer " + token}
		}
	}
	hasCertificate := r.in.TLS != nil && len(r.in.TLS.VerifiedChains) > 0
	if len(r.caller.authorization) == 0 && !hasCertificate && r.console.cfg.Access.Mode() == access.Enforce {
		// Asking the API would count every first visit as a denial.
		return connect.NewError(connect.CodeUnauthenticated, access.ErrNoCredentials)
	}
	who, err := call(r, r.api.Access.WhoAmI, &v1.WhoAmIRequest{})
	if err != nil {
		return err
	}
	r.principal = principalOf(who)
	return nil
}

// principalOf returns the permissions that the API applies to a caller. The console uses them only to hide what would be refused.
func principalOf(who *v1.WhoAmIResponse) *access.Principal {
	p := &access.Principal{Name: who.Identity}
	if who.Mode != v1.AuthMode_AUTH_MODE_ENFORCE {
		p.Grants = []access.Grant{access.Unrestricted()}
		return p
	}
	for _, g := range who.Grants {
		p.Grants = append(p.Grants, access.Grant{Role: access.Role(g.Role), Tenants: g.Tenants, Queues: g.Queues, ReadPayloads: g.ReadPayloads})
	}
	return p
}

// signInForm is the data of the sign-in page.
type signInForm struct {
	// Next is the page to open afterwards.
	Next  string
	Error string
	// IsOptional is set if the server does not require credentials.
	IsOptional bool
}

// askToSignIn responds to a request whose credentials are missing or were rejected with cause.
func (r *request) askToSignIn(cause error) {
	if r.hasSession {
		setCookie(r.w, r.in, r.console.cookies.session, "", 0)
	}
	if !errors.Is(cause, access.ErrNoCredentials) {
		r.console.cookies.setNotices(r.w, r.in, []notice{{Text: "Please sign in: " + messageOf(cause) + ".", IsWarning: true}})
	}
	next := ""
	if isRead(r.in) {
		next = link(r.name, r.in.URL.Query())
	}
	redirect(r.w, link("sign-in", pairs("next", next)))
}

func signInPage(r *request) error {
	return r.renderSignIn(http.StatusOK, "")
}

func (r *request) renderSignIn(status int, message string) error {
	isOptional := r.console.cfg.Access.Mode() != access.Enforce
	return r.renderStatus(status, "sign-in", "Sign in", signInForm{Next: r.value("next"), Error: message, IsOptional: isOptional})
}

// signIn exchanges a token for a session cookie.
func signIn(r *request) error {
	token := strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(r.in.PostForm.Get("token")), "Bearer "))
	switch {
	case token == "":
		return r.renderSignIn(http.StatusBadRequest, "Enter a token.")
	case len(token) > maxTokenBytes:
		return r.renderSignIn(http.StatusBadRequest,
			fmt.Sprintf("The token has %d bytes, and a session can hold at most %d. Use an API token instead.", len(token), maxTokenBytes))
	}
	r.caller.authorization = []string{"Bearer " + token}
	who, err := call(r, r.api.Access.WhoAmI, &v1.WhoAmIRequest{})
	key := r.console.cfg.Access.SigningKey()
	switch {
	case err != nil:
		p := problemOf(err)
		return r.renderSignIn(p.Status, p.Message)
	case who.Identity == access.Anonymous:
		return r.renderSignIn(http.StatusUnauthorized, "The token is not valid. It may be mistyped, revoked or for another cluster.")
	case !principalOf(who).Allows(access.Read, access.Any, access.Any):
		return r.renderSignIn(http.StatusForbidden, "The token is valid, but may not read anything. The console needs at least the viewer role.")
	case key == nil:
		return r.renderSignIn(http.StatusServiceUnavailable, "Sessions are available once every node has been upgraded.")
	}
	setCookie(r.w, r.in, r.console.cookies.session, sealSession(key, token, time.Now().Add(sessionLifetime)), sessionLifetime)
	redirect(r.w, ownPage(r.value("next"), "./"))
	return nil
}

func signOut(r *request) error {
	setCookie(r.w, r.in, r.console.cookies.session, "", 0)
	return r.done("sign-in", "You have signed out.")
}
