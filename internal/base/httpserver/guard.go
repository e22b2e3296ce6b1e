package httpserver

import (
	"encoding/json"
	"fmt"
	"html"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/rs/cors"
)

// Guard returns 403 to requests that a web page may have made without the operator's consent, and passes the others to next.
//
// A page can reach a loopback server in two ways. It can send a request to the server's address, which the browser marks
// with Origin or Sec-Fetch-Site. Or it can make its own DNS name resolve to that address, which shows in Host. So Host must
// be a loopback name or one of hosts, whose ports are ignored, and a request from another origin must match origins, which
// may contain wildcards as for CORS.
func Guard(next http.Handler, hosts, origins []string) http.Handler {
	never := func(*http.Request) bool { return false }
	return GuardSite(next, hosts, origins, never, never, "")
}

// GuardSite is Guard for a server that has pages of its own, which isPage recognizes. Other sites may link to those pages. Their forms
// are also accepted behind a proxy that changes Host, if the browser reports that they come from the same origin, or if they come
// from pageOrigin, which may be empty. The requests that anyHost accepts may name any host.
func GuardSite(next http.Handler, hosts, origins []string, anyHost, isPage func(*http.Request) bool, pageOrigin string) http.Handler {
	g := &guard{next: next, isPage: isPage, pageOrigin: pageOrigin, anyHost: anyHost, anyOrigin: slices.Contains(origins, "*")}
	for _, host := range hosts {
		g.hosts = append(g.hosts, hostName(host))
	}
	if len(origins) > 0 { // package cors takes an empty list to allow everything
		g.origins = cors.New(cors.Options{AllowedOrigins: origins})
	}
	return g
}

type guard struct {
	next       http.Handler
	isPage     func(*http.Request) bool
	pageOrigin string
	hosts      []string
	origins    *cors.Cors
	anyHost    func(*http.Request) bool
	anyOrigin  bool
}

func (g *guard) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch reason := g.refusal(r); {
	case reason == "":
		g.next.ServeHTTP(w, r)
	case g.isPage(r):
		forbidPage(w, r, reason)
	default:
		Forbid(w, r, reason)
	}
}

// refusal returns why a request is refused and how to allow it, or "" if it is allowed.
func (g *guard) refusal(r *http.Request) string {
	if name := hostName(r.Host); !isLocal(name) && !slices.Contains(g.hosts, name) && !g.anyHost(r) {
		return fmt.Sprintf("the host name %.255q is not allowed; call the server as localhost, or start it with --allowed-host %.255s",
			name, name)
	}
	if g.anyOrigin || g.isPage(r) && (isLink(r) || r.Header.Get("Sec-Fetch-Site") == "same-origin") {
		return ""
	}
	if origin := r.Header.Get("Origin"); origin != "" {
		_, host, _ := strings.Cut(origin, "://")
		if host != "" && strings.EqualFold(host, r.Host) || g.origins != nil && g.origins.OriginAllowed(r) {
			return ""
		}
		if g.isPage(r) {
			if origin == g.pageOrigin {
				return ""
			}
			return ExplainForeignForm(r)
		}
		if origin == "null" { // any page can send it, so it must not be suggested as one to allow
			return "local files and sandboxed frames may not call this server; serve the page from an origin allowed by --cors-origin"
		}
		return fmt.Sprintf("web pages of the origin %.255q may not call this server; to allow it, start the server with --cors-origin %.255s",
			origin, origin)
	}
	// Browsers send no Origin for links, images and scripts. "same-site" includes the other ports of localhost.
	if site := r.Header.Get("Sec-Fetch-Site"); site == "cross-site" || site == "same-site" {
		return "web pages of other origins may not link to or embed this server; enter its address in the browser, " +
			"or call it with fetch from an origin allowed by --cors-origin"
	}
	return ""
}

// ExplainForeignForm says why a form that does not seem to come from the server's own pages is refused. Over plain HTTP browsers send
// no Sec-Fetch-Site, so a proxy that changes Host cannot be told from another site.
func ExplainForeignForm(r *http.Request) string {
	origin := r.Header.Get("Origin")
	if origin == "null" || r.Header.Get("Sec-Fetch-Site") != "" {
		return "the console accepts forms only from its own pages"
	}
	return fmt.Sprintf("the form came from %.255s, but reached the server with the Host header %.255s. If that origin is your proxy, "+
		"start the server with --console-url %.255s/console/, adding any path prefix, or have the proxy forward Host and its port unchanged",
		origin, r.Host, origin)
}

// refusalPage loads nothing, because further requests may be refused too.
const refusalPage = `<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark"><title>Request refused · Carillon</title>
<main class="dialog"><h1>The request was refused</h1><p>Nothing was changed, because %s.</p></main></html>
`

func forbidPage(rw http.ResponseWriter, r *http.Request, reason string) {
	w := NewTransfer(rw, r)
	defer w.Finish()
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'")
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(http.StatusForbidden)
	_, _ = fmt.Fprintf(w, refusalPage, html.EscapeString(reason)) // an error means that the visitor has gone
}

// isLink reports whether a browser is opening r as a page, so that the site that led to it cannot read the response.
func isLink(r *http.Request) bool {
	return r.Method == http.MethodGet && r.Header.Get("Sec-Fetch-Mode") == "navigate" && r.Header.Get("Sec-Fetch-Dest") == "document"
}

// Forbid responds with 403 and puts the reason where the caller's protocol looks for it.
func Forbid(rw http.ResponseWriter, r *http.Request, reason string) {
	// Browsers ask for XHTML when they open a page. Some HTTP libraries ask for text/html by default.
	if strings.Contains(r.Header.Get("Accept"), "application/xhtml+xml") {
		forbidPage(rw, r, reason)
		return
	}
	w := NewTransfer(rw, r)
	defer w.Finish()
	h := w.Header()
	if kind := r.Header.Get("Content-Type"); strings.HasPrefix(kind, "application/grpc") {
		const permissionDenied = "7"
		h.Set("Content-Type", kind)
		h.Set("Grpc-Status", permissionDenied)
		h.Set("Grpc-Message", url.PathEscape(reason))
		w.WriteHeader(http.StatusForbidden)
		return
	}
	h.Set("Content-Type", "application/json")
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(http.StatusForbidden)
	// An error here means that the caller has gone.
	_ = json.NewEncoder(w).Encode(map[string]string{"code": "permission_denied", "message": reason})
}

// hostName returns host or host:port in the form in which names are compared: in lower case, and without port, brackets
// or a final dot.
func hostName(hostPort string) string {
	host, _, err := net.SplitHostPort(hostPort)
	if err != nil {
		host = strings.Trim(hostPort, "[]")
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// isLocal reports whether a host name means this machine whatever DNS says. Only HTTP/1.0 clients send none.
func isLocal(name string) bool {
	if name == "" || name == "localhost" || strings.HasSuffix(name, ".localhost") {
		return true
	}
	addr, err := netip.ParseAddr(name)
	return err == nil && (addr.IsLoopback() || addr.IsUnspecified())
}

// CannotBeRebound reports whether r cannot come from a page that has made its own DNS name resolve to the server. Nobody can register
// an IP address or a name without a dot, such as a container's. And browsers send Origin with every method but GET and HEAD.
func CannotBeRebound(r *http.Request) bool {
	name := hostName(r.Host)
	if _, err := netip.ParseAddr(name); err == nil || !strings.Contains(name, ".") {
		return true
	}
	return r.Method != http.MethodGet && r.Method != http.MethodHead && r.Header.Get("Origin") == ""
}

var dnsName = regexp.MustCompile(`^[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*\.?$`)

// CheckHost returns an error unless host is a DNS name or an IP address, without scheme, port or wildcard.
func CheckHost(host string) error {
	if _, err := netip.ParseAddr(strings.Trim(host, "[]")); err == nil || dnsName.MatchString(host) {
		return nil
	}
	return fmt.Errorf("%q must be a host name or IP address without scheme, port or wildcard, such as carillon.example.com", host)
}
