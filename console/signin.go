package console

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxSignInBytes limits the forms that anyone may submit.
const maxSignInBytes = 64 << 10

var errNoSessions = &problem{
	Status: http.StatusServiceUnavailable, Title: "Signing in is not possible yet",
	Message: "This node has not read the cluster's access records yet. Try again in a moment.",
}

// identify finds out who the visitor is and what it may do. An Authorization header, which an authenticating proxy may have added,
// takes precedence over the session cookie, and both over a client certificate.
func (r *request) identify() error {
	var renewalErr error
	r.caller.authorization = r.in.Header["Authorization"]
	if len(r.caller.authorization) == 0 || !strings.HasPrefix(strings.ToLower(r.caller.authorization[0]), "bearer ") {
		var token string
		token, renewalErr = r.sessionToken()
		if r.hasSession = token != ""; r.hasSession {
			r.caller.authorization = []string{"Bearer " + token}
		}
	}
	hasCertificate := r.in.TLS != nil && len(r.in.TLS.VerifiedChains) > 0
	if len(r.caller.authorization) == 0 && !hasCertificate && r.console.cfg.Access.Mode() == access.Enforce {
		// Asking the API would count every first visit as a denial.
		return withoutSession(renewalErr)
	}
	who, err := call(r, r.api.Access.WhoAmI, &v1.WhoAmIRequest{})
	if err != nil {
		return err
	}
	r.principal = principalOf(who)
	r.caller.takeWarnings() // they are about the visitor's bindings, and would be repeated after every action
	return nil
}

// withoutSession returns the error for a visitor who has no session, given why it was not renewed, if that was tried.
func withoutSession(renewalErr error) error {
	switch {
	case renewalErr == nil:
		return rpcerror.Wrap(connect.CodeUnauthenticated, access.ErrNoCredentials)
	case errors.Is(renewalErr, access.ErrUnverifiable): // a redirect would lose a submitted form
		p := providerProblem(renewalErr)
		p.Title, p.Hint = "Your session cannot be renewed now", "Reload this page in a moment, or use a token at "+Path+"sign-in."
		return p
	}
	return connect.NewError(connect.CodeUnauthenticated, messageOf(renewalErr))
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
	Next string
	// ProviderLink starts a sign-in through OpenID Connect, if that is set up.
	ProviderLink string
	// Error is about a pasted token, and ProviderError about a sign-in through ProviderLink.
	Error, ProviderError string
	// IsOptional is set if the server does not require credentials.
	IsOptional bool
}

// askToSignIn responds to a request whose credentials are missing or were rejected with cause.
func (r *request) askToSignIn(cause error) {
	if r.hasSession {
		r.endSession()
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

// signInPage also follows the link that `carillon cron` logs. No other token works in a link, or any site could sign a visitor in
// under an identity of its choice.
func signInPage(r *request) error {
	token := r.value("owner")
	if token == "" {
		return r.renderSignIn(http.StatusOK, signInForm{})
	}
	r.caller.authorization = []string{"Bearer " + token}
	who, err := call(r, r.api.Access.WhoAmI, &v1.WhoAmIRequest{})
	if err != nil && connect.CodeOf(err) != connect.CodeUnauthenticated {
		return err
	}
	if who.GetIdentity() != access.Owner {
		return r.renderSignIn(http.StatusUnauthorized, signInForm{Error: "This link is not valid. Each start of carillon cron logs a new one."})
	}
	return r.startSession(access.Session{Token: token, Expires: time.Now().Add(sessionLifetime)})
}

// renderSignIn responds with the sign-in page and the errors in form.
func (r *request) renderSignIn(status int, form signInForm) error {
	cfg := &r.console.cfg
	form.Next, form.IsOptional = r.value("next"), cfg.Access.Mode() != access.Enforce
	if cfg.SignIn.Enabled() {
		// The link is absolute because the attempt's cookie must be set on the host that the provider returns to.
		form.ProviderLink = cfg.URL.page(link("oidc-start", pairs("next", form.Next)))
	}
	return r.renderStatus(status, "sign-in", "Sign in", form)
}

// signIn exchanges a pasted token for a session.
func signIn(r *request) error {
	token := strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(r.in.PostForm.Get("token")), "Bearer "))
	if p := problemOf(r.startSession(access.Session{Token: token, Expires: time.Now().Add(sessionLifetime)})); p != nil {
		return r.renderSignIn(p.Status, signInForm{Error: p.Message})
	}
	return nil
}

func checkTokenSize(token string) error {
	switch {
	case token == "":
		return badInput("enter a token")
	case len(token) > maxTokenBytes:
		return badInput("the token has %d bytes, and a session can hold at most %d. Use an API token instead", len(token), maxTokenBytes)
	}
	return nil
}

// startSession checks a token, stores it in the browser and opens the page that the visitor wanted.
func (r *request) startSession(session access.Session) error {
	if err := checkTokenSize(session.Token); err != nil {
		return err
	}
	r.caller.authorization = []string{"Bearer " + session.Token}
	who, err := call(r, r.api.Access.WhoAmI, &v1.WhoAmIRequest{})
	key := r.console.cfg.Access.SigningKey()
	switch {
	case err != nil:
		return err
	case who.Identity == access.Anonymous:
		return &problem{Status: http.StatusUnauthorized, Message: "The token is not valid. It may be mistyped, revoked or for another cluster."}
	case !principalOf(who).Allows(access.Read, access.Any, access.Any):
		message := fmt.Sprintf("You are %s, but may not read anything. The console needs at least the viewer role.", who.Identity)
		for _, w := range who.Warnings {
			message += " " + sentence(w.Message)
		}
		return &problem{Status: http.StatusForbidden, Message: message}
	case key == nil:
		return errNoSessions
	}
	r.storeSession(key, session, time.Now().Add(sessionLifetime))
	redirect(r.w, ownPage(r.value("next"), "./"))
	return nil
}

func signOut(r *request) error {
	r.endSession()
	return r.done("sign-in", "You have signed out.")
}
