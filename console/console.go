package console

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"mime"
	"net/http"
	"strings"
	"time"
	"unicode/utf8"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
)

// Path is the directory of the console's pages.
const Path = "/console/"

const (
	// maxFormBytes limits a submitted form. URL encoding can triple the size of a payload.
	maxFormBytes = 4 << 20
	// maxRequests limits the pages that a node builds at once, and so their memory. Further requests wait.
	maxRequests = 32
	// maxLargeForms limits the forms of more than maxSmallFormBytes, or of unknown size, that a node receives or handles at once.
	maxLargeForms     = 8
	maxSmallFormBytes = 64 << 10
	// requestTimeout limits the API calls of one request.
	requestTimeout = 30 * time.Second

	contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
		"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
)

// Config holds what the console needs from its node.
type Config struct {
	// API carries calls to the public API, with the access.Origin of their context.
	API connect.Transport
	// Others serves the requests that are not for the console.
	Others http.Handler
	// Access supplies the authentication mode and the cluster's key, from which the key of session cookies is derived.
	Access interface {
		Mode() access.Mode
		SigningKey() []byte
	}
	// URL is optional unless SignIn is enabled.
	URL    PublicURL
	SignIn access.SignInProvider
	// ClusterID keeps the cookies of clusters apart that share a host name.
	ClusterID string
	Version   string
	Logger    *slog.Logger
}

type console struct {
	cfg     Config
	api     *clients
	cookies cookies
	origins *http.CrossOriginProtection
	// A request takes one of requests only once its form has arrived, so that slow uploads do not keep pages waiting.
	requests, largeForms slots
	exchanges            slots
	renewals             renewals
}

// slots is a semaphore.
type slots chan struct{}

// acquire waits for a slot until ctx ends. what names the slots' users in the error.
func (s slots) acquire(ctx context.Context, what string) error {
	select {
	case s <- struct{}{}:
		return nil
	case <-ctx.Done():
		return connect.Errorf(connect.CodeUnavailable, "this node is serving too many %s", what)
	}
}

func (s slots) release() { <-s }

// New returns a handler that serves the console and passes every other request to cfg.Others.
func New(cfg Config) http.Handler {
	c := &console{
		cfg: cfg, api: newClients(cfg.API), cookies: newCookies(cfg.ClusterID),
		origins: http.NewCrossOriginProtection(), requests: make(slots, maxRequests), largeForms: make(slots, maxLargeForms),
		exchanges: make(slots, maxExchanges), renewals: renewals{bySecret: map[string]*renewal{}},
	}
	if cfg.URL.Origin != "" {
		_ = c.origins.AddTrustedOrigin(cfg.URL.Origin) // ParsePublicURL has checked it
	}
	limited := httpserver.Limit(http.HandlerFunc(c.serve), maxFormBytes)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if Serves(r) {
			limited.ServeHTTP(w, r)
			return
		}
		cfg.Others.ServeHTTP(w, r)
	})
}

// Serves reports whether r is for the console: for one of its paths, or from a browser for the root.
func Serves(r *http.Request) bool {
	path := r.URL.Path
	return strings.HasPrefix(path, Path) || path == strings.TrimSuffix(Path, "/") ||
		path == "/" && isRead(r) && strings.Contains(r.Header.Get("Accept"), "text/html")
}

func isRead(r *http.Request) bool { return r.Method == http.MethodGet || r.Method == http.MethodHead }

func (c *console) serve(w http.ResponseWriter, in *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")

	name, isInside := strings.CutPrefix(in.URL.Path, Path)
	if !isInside {
		redirect(w, strings.TrimPrefix(Path, "/"))
		return
	}
	if file, ok := strings.CutPrefix(name, "static/"); ok && isRead(in) {
		serveStatic(w, in, file)
		return
	}
	if depth := strings.Count(in.URL.EscapedPath(), "/") - strings.Count(Path, "/"); depth > 0 {
		// Relative links would not work from here. Most likely the address is that of a page with a slash added.
		page, _, _ := strings.Cut(name, "/")
		if routes[page].page == nil {
			page = ""
		}
		redirect(w, strings.Repeat("../", depth)+link(page, in.URL.Query()))
		return
	}

	ctx, cancel := context.WithTimeout(in.Context(), requestTimeout)
	defer cancel()
	r := c.newRequest(ctx, w, in, name)
	if err := c.dispatch(r); err != nil {
		r.fail(err)
	}
}

// dispatch checks a request and runs its page or action.
func (c *console) dispatch(r *request) error {
	route, exists := routes[r.name]
	if !route.isPublic {
		if err := r.identify(); err != nil {
			return err
		}
	}
	handle := route.page
	if r.in.Method == http.MethodPost {
		handle = route.action
	}
	switch {
	case !exists:
		return connect.Errorf(connect.CodeNotFound, "the console has no page %.100q", r.name)
	case handle == nil && isRead(r.in): // the address of a confirmation page was opened again
		redirect(r.w, r.link(""))
		return nil
	case handle == nil || !isRead(r.in) && r.in.Method != http.MethodPost:
		return &problem{Status: http.StatusMethodNotAllowed, Title: "Method not allowed", Message: "This page does not accept " + r.in.Method + "."}
	}
	// Public routes take no slots, so that callers without credentials cannot occupy them. Their forms are small.
	if r.in.Method == http.MethodPost {
		if size := r.in.ContentLength; !route.isPublic && (size < 0 || size > maxSmallFormBytes) {
			if err := c.largeForms.acquire(r.ctx, "large forms"); err != nil {
				return err
			}
			defer c.largeForms.release()
		}
		if err := c.readForm(r, route); err != nil {
			return err
		}
	}
	for name, values := range r.form {
		if !utf8.ValidString(strings.Join(values, " ")) {
			return badInput("the value of %.40q is not valid UTF-8", name)
		}
	}
	if !route.isPublic {
		if err := c.requests.acquire(r.ctx, "console pages"); err != nil {
			return err
		}
		defer c.requests.release()
		if err := r.loadContext(); err != nil {
			return err
		}
	}
	return handle(r)
}

// readForm parses a submitted form, and checks that it comes from one of the console's own pages.
func (c *console) readForm(r *request, route route) error {
	forged := &problem{
		Status: http.StatusForbidden, Title: "The form was not accepted",
		Message: "It has expired, or it was sent by another site. Nothing was changed.",
		Hint:    "Go back, reload the page and try again. The console needs cookies.",
	}
	if c.origins.Check(r.in) != nil {
		forged.Hint = sentence(httpserver.ExplainForeignForm(r.in))
		return forged
	}
	if kind, _, _ := mime.ParseMediaType(r.in.Header.Get("Content-Type")); kind != "application/x-www-form-urlencoded" {
		return forged
	}
	if route.isPublic {
		r.in.Body = http.MaxBytesReader(r.w, r.in.Body, maxSignInBytes)
	}
	if err := r.in.ParseForm(); err != nil {
		if tooLarge, ok := errors.AsType[*http.MaxBytesError](err); ok {
			return &problem{
				Status: http.StatusRequestEntityTooLarge, Title: "The form is too large",
				Message: fmt.Sprintf("This form may have at most %s. Nothing was changed.", formatBytes(tooLarge.Limit)),
			}
		}
		return badInput("the form cannot be read: %v", err)
	}
	r.form = r.in.Form
	if !c.cookies.matchesFormToken(r.in, r.in.PostForm.Get(formTokenField)) {
		return forged
	}
	return nil
}

// redirect sends the browser to a relative address. http.Redirect would make it absolute, and so drop a proxy's path prefix.
func redirect(w http.ResponseWriter, address string) {
	w.Header().Set("Location", address)
	w.WriteHeader(http.StatusSeeOther)
}
