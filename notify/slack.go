package notify

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode/utf16"

	"golang.org/x/net/http/httpproxy"

	"github.com/carillon-scheduler/carillon/client"
)

// These limits count UTF-16 code units after escaping, which no count of characters exceeds.
const (
	// maxSlackText is below the 2,000 of Discord, the lowest limit among compatible services, because Discord rewrites the markup.
	maxSlackText = 1950
	// The limit of a field falls from maxSlackField until minSlackLog is left for the log.
	maxSlackField = 500
	minSlackLog   = 500
	maxSlackLinks = 1000
)

// Slack is a [Destination] that posts to an incoming webhook of Slack, or of a compatible
// service such as Mattermost. Create one with [NewSlack].
type Slack struct {
	url  *url.URL
	http *http.Client
}

// NewSlack returns a destination for a webhook's URL, which is a secret and never appears
// in errors. Requests follow the proxy variables of the environment.
func NewSlack(webhook string) (*Slack, error) {
	u, err := url.Parse(webhook)
	if err != nil || !isHTTP(u) {
		return nil, errors.New("slack-url: want a URL that begins with https:// or http://")
	}
	proxyFor := httpproxy.FromEnvironment().ProxyFunc()
	return &Slack{url: u, http: &http.Client{
		Transport:     &http.Transport{Proxy: func(r *http.Request) (*url.URL, error) { return proxyFor(r.URL) }, DisableKeepAlives: true},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}, nil
}

// Send implements [Destination].
func (s *Slack) Send(ctx context.Context, m *Message) error {
	body, err := json.Marshal(map[string]any{"text": slackText(m), "unfurl_links": false, "unfurl_media": false})
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.url.String(), bytes.NewReader(body))
	if err != nil {
		return fmt.Errorf("post to %s: %w", s.url.Host, errors.Unwrap(err))
	}
	req.Header.Set("Content-Type", "application/json")
	res, err := s.http.Do(req)
	if err != nil {
		return fmt.Errorf("post to %s: %w", s.url.Host, errors.Unwrap(err)) // without the URL
	}
	defer res.Body.Close()
	if res.StatusCode >= 200 && res.StatusCode < 300 {
		return nil
	}
	reply, _ := io.ReadAll(io.LimitReader(res.Body, 200))
	err = fmt.Errorf("post to %s: %s: %q", s.url.Host, res.Status, s.withoutURL(string(reply)))
	if res.StatusCode == http.StatusBadRequest || res.StatusCode == http.StatusRequestEntityTooLarge {
		return fmt.Errorf("%w: %w", ErrRejected, err)
	}
	if delay, bad := time.ParseDuration(res.Header.Get("Retry-After") + "s"); bad == nil {
		return client.RetryAfter(err, min(delay, time.Hour))
	}
	return err
}

// withoutURL cuts a reply where it begins to quote the webhook's path or query, as many error pages do.
func (s *Slack) withoutURL(reply string) string {
	const recognizable = 6 // bytes; the reply may end within a quotation
	for part := range strings.FieldsFuncSeq(s.url.RequestURI(), func(r rune) bool { return strings.ContainsRune("/?&=", r) }) {
		if len(part) < recognizable || part == "services" { // Slack's replies include no_service
			continue
		}
		if before, _, found := strings.Cut(reply, part[:recognizable]); found {
			reply = before + "..."
		}
	}
	return reply
}

// slackEscaper neutralizes links and mentions, and the backquotes that would end a code span or block.
var slackEscaper = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;", "`", "\u02CB")

// slackText formats a message with every value in a code span or block, where no other markup applies.
func slackText(m *Message) string {
	const fence = "\n```"
	links := ""
	for _, link := range append([]field{{"Open in the console", m.URL}}, m.links...) {
		if more := links + "\n<" + slackEscaper.Replace(link.value) + "|" + link.name + ">"; slackLength(more) <= maxSlackLinks {
			links = more
		}
	}
	available := maxSlackText - slackLength(links+fence+"\n"+fence)
	reserved := min(slackLength(slackEscaper.Replace(m.Log)), minSlackLog)
	text := slackFields(m, maxSlackField)
	for limit := maxSlackField; limit > 0 && slackLength(text)+reserved > available; {
		limit = limit * 3 / 4
		text = slackFields(m, limit)
	}
	if m.Log == "" {
		return text + links
	}
	log := []rune(m.Log)
	if available -= slackLength(text); m.Kind == Refused {
		log = slackPrefix(log, available)
	} else {
		slices.Reverse(log)
		log = slackPrefix(log, available)
		slices.Reverse(log)
	}
	return text + fence + "\n" + slackEscaper.Replace(string(log)) + fence + links
}

// slackFields formats the subject and the fields, with each value cut to limit.
func slackFields(m *Message, limit int) string {
	code := func(value string) string {
		if start := string(slackPrefix([]rune(value), limit)); len(start) < len(value) {
			value = start + "…"
		}
		return "`" + slackEscaper.Replace(value) + "`"
	}
	lines := []string{"*" + m.subject(code) + "*"}
	for _, f := range m.fields() {
		if f.value != "" {
			lines = append(lines, f.name+": "+code(f.value))
		}
	}
	return strings.Join(lines, "\n")
}

// slackPrefix returns the longest start of text that is within limit once it is escaped.
func slackPrefix(text []rune, limit int) []rune {
	for i, r := range text {
		if limit -= slackLength(slackEscaper.Replace(string(r))); limit < 0 {
			return text[:i]
		}
	}
	return text
}

func slackLength(text string) int { return len(utf16.Encode([]rune(text))) }
