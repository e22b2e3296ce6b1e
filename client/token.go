package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/carillon-scheduler/carillon/client/internal/transport"
	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

const (
	// maxTokenFileBytes is the size of the largest accepted token file.
	maxTokenFileBytes = 64 << 10
	// tokenFileRefresh is how long a token file's content is reused while its size and
	// modification time stay the same. Timestamps can be too coarse to show a change.
	tokenFileRefresh = time.Second
)

// ErrPlaintextToken is returned by [New] if a token would be sent unencrypted to
// another machine. Use an https address, or [WithPlaintextToken].
var ErrPlaintextToken = errors.New("a token would be sent without TLS")

type tokenSource = func(context.Context) (string, error)

// WithToken authenticates every call with a bearer token: an API token, the admin token
// or a JWT. Surrounding white space is ignored. If several token options are given, the
// last one applies.
//
// A client with a token does not follow redirects. A transport from [WithTransport] that
// is not an [*http.Client] must not follow them either.
func WithToken(token string) Option {
	return withToken(func() (tokenSource, error) {
		checked, err := parseToken(token)
		return func(context.Context) (string, error) { return checked, nil }, err
	})
}

// WithTokenFile is like [WithToken], but reads the token from a file of at most 64 KiB,
// and reads it again when the file changes. [New] fails if the file holds no token. If
// it later becomes missing or invalid, as it may while it is replaced, the client keeps
// using the last token. A pipe is read only once.
func WithTokenFile(path string) Option {
	return withToken(func() (tokenSource, error) {
		f := &tokenFile{path: path}
		return f.current, f.refresh()
	})
}

// WithTokenSource is like [WithToken], but calls source before each request, so source
// should cache its token and must be safe for concurrent use. If it fails, the call
// fails with [ErrUnauthenticated] and wraps its error.
func WithTokenSource(source func(context.Context) (string, error)) Option {
	return withToken(func() (tokenSource, error) {
		if source == nil {
			return nil, errors.New("the token source is nil")
		}
		return func(ctx context.Context) (string, error) {
			token, err := source(ctx)
			if err != nil {
				return "", err
			}
			return parseToken(token)
		}, nil
	})
}

// tokenOption is held by pointer, so that options stays comparable.
type tokenOption struct {
	// open checks the option and returns its source.
	open func() (tokenSource, error)
}

func withToken(open func() (tokenSource, error)) Option {
	return func(o *options) { o.token = &tokenOption{open} }
}

// WithPlaintextToken allows sending the token to http addresses other than loopback. Use
// it only if something else, such as a service mesh, encrypts the connection.
func WithPlaintextToken() Option { return func(o *options) { o.plaintextToken = true } }

// parseToken returns text without surrounding white space. Its errors do not quote text.
func parseToken(text string) (string, error) {
	token := strings.TrimSpace(text)
	switch {
	case token == "":
		return "", errors.New("the token is empty")
	case strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' || r == '"' }):
		return "", errors.New(`the token contains spaces, quotes, line breaks or non-ASCII characters; give only the token, without "Bearer" or comments`)
	}
	return token, nil
}

// tokenFile caches the token in a file. It is safe for concurrent use.
type tokenFile struct {
	path string

	mu    sync.Mutex
	token string
	// info describes the file when it was last read, at readAt.
	info   fs.FileInfo
	readAt time.Time
}

func (f *tokenFile) current(context.Context) (string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.info.Mode().IsRegular() {
		_ = f.refresh() // the last token stays in use, and the server decides whether it is still valid
	}
	return f.token, nil
}

// refresh reads the file unless it is known to be unchanged.
func (f *tokenFile) refresh() error {
	info, err := os.Stat(f.path)
	switch {
	case err != nil && (strings.HasPrefix(f.path, "crl_") || strings.HasPrefix(f.path, "eyJ")):
		return errors.New("the token file's name looks like a token; give the name of a file that holds the token")
	case err != nil:
		return fmt.Errorf("read token file: %w", err)
	case f.info != nil && (!info.Mode().IsRegular() || f.unchanged(info)):
		return nil
	}
	content, err := usertext.ReadFile(f.path, maxTokenFileBytes)
	if err != nil {
		return fmt.Errorf("read token file: %w", err)
	}
	token, err := parseToken(string(content))
	if err != nil {
		return fmt.Errorf("read token file %s: %w", f.path, err)
	}
	f.token, f.info, f.readAt = token, info, time.Now()
	return nil
}

func (f *tokenFile) unchanged(info fs.FileInfo) bool {
	return os.SameFile(f.info, info) && f.info.Size() == info.Size() && f.info.ModTime().Equal(info.ModTime()) &&
		time.Since(f.readAt) < tokenFileRefresh
}

// authenticating returns a transport that adds the token that o selects, if any, to the
// requests for urls.
func authenticating(next connecthttp.HTTPClient, o options, urls []*url.URL) (connecthttp.HTTPClient, error) {
	if o.token == nil {
		return next, nil
	}
	for _, u := range urls {
		if u.Scheme == "http" && !transport.IsLoopback(u.Hostname()) && !o.plaintextToken {
			return nil, fmt.Errorf("%w to %s; use https://%[2]s", ErrPlaintextToken, u.Host)
		}
	}
	source, err := o.token.open()
	if err != nil {
		return nil, err
	}
	if standard, ok := next.(*http.Client); ok {
		// net/http would repeat the token to another port, scheme or subdomain.
		direct := *standard
		direct.CheckRedirect = func(*http.Request, []*http.Request) error {
			return connect.NewError(connect.CodeFailedPrecondition,
				"the server sent a redirect, which a client with a token does not follow; use the server's own address")
		}
		next = &direct
	}
	return &tokenDoer{next: next, source: source}, nil
}

// tokenDoer adds the Authorization header to each request.
type tokenDoer struct {
	next   connecthttp.HTTPClient
	source tokenSource
}

func (d *tokenDoer) Do(req *http.Request) (*http.Response, error) {
	token, err := d.source(req.Context())
	if err != nil {
		if req.Body != nil {
			_ = req.Body.Close() // Do must close the body, which is in memory
		}
		return nil, rpcerror.Wrap(connect.CodeUnauthenticated, fmt.Errorf("get token: %w", err))
	}
	req.Header.Set("Authorization", "Bearer "+token)
	return d.next.Do(req)
}
