package console_test

import (
	"context"
	"fmt"
	"html"
	"io"
	"log/slog"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/client/durable"
)

// visitor uses the console of a real server.
type visitor struct {
	*clienttest.Server
	t       *testing.T
	browser *http.Client
	page    string
}

func newVisitor(t *testing.T) *visitor {
	jar, _ := cookiejar.New(nil) // it never fails
	return &visitor{Server: clienttest.Start(t), t: t, browser: &http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true}}}
}

// visitOrder runs the job order-42 with a handler, and opens its page.
func visitOrder(t *testing.T, handler func(context.Context) error) *visitor {
	v := newVisitor(t)
	config := client.WorkerConfig{Queues: []string{"default"}, Logger: slog.New(slog.DiscardHandler)}
	v.Work(config, func(ctx context.Context, _ *client.Execution) ([]byte, error) { return nil, handler(ctx) })
	if _, err := v.Client().Create(t.Context(), client.Job{ID: "order-42", Retry: &client.RetryPolicy{MaxAttempts: 1}}); err != nil {
		t.Fatal(err)
	}
	v.Advance(time.Second)
	return v.open("job?id=order-42")
}

func (v *visitor) open(address string) *visitor {
	return v.read(v.browser.Get("http://" + v.Addr + "/console/" + address))
}

func (v *visitor) submit(action string, form url.Values) *visitor {
	form.Set("form_token", v.open("job?id=order-42").find(`name="form_token" value="(.*?)"`))
	return v.read(v.browser.PostForm("http://"+v.Addr+"/console/"+action, form))
}

func (v *visitor) read(res *http.Response, err error) *visitor {
	if err != nil {
		v.t.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode >= http.StatusInternalServerError {
		v.t.Fatalf("%s: %v\n%s", res.Status, err, body)
	}
	v.page = string(body)
	return v
}

// find returns the first group of a pattern in the page.
func (v *visitor) find(pattern string) string {
	v.t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(v.page)
	if match == nil {
		v.t.Fatalf("no %s in\n%s", pattern, v.page)
	}
	return html.UnescapeString(match[1])
}

// expect checks that the page has each of the texts, and lacks those that begin with "!".
func (v *visitor) expect(texts ...string) {
	v.t.Helper()
	for _, text := range texts {
		if part, isUnwanted := strings.CutPrefix(text, "!"); strings.Contains(v.page, part) == isUnwanted {
			v.t.Errorf("%s does not match %q", v.find(`<title>(.*?)<`), text)
		}
	}
}

// executionID returns the id of the first execution that the page links to.
func (v *visitor) executionID() string {
	v.t.Helper()
	id, err := url.QueryUnescape(v.find(`href="execution\?id=(.*?)"`))
	if err != nil {
		v.t.Fatal(err)
	}
	return id
}

func TestAWaitingJobIsShownAsSuspendedUntilItIsSignalled(t *testing.T) {
	v := visitOrder(t, func(ctx context.Context) error {
		_, _, err := durable.Wait[int](ctx, "<ok> ", time.Hour)
		return err
	})
	id := v.executionID()
	v.expect(`name="name" value="&lt;ok&gt; "`, `class="notice explanation"`)
	for _, address := range []string{"job?id=order-42", "execution?id=" + id, "jobs", "executions", "executions?state=suspended"} {
		v.open(address).expect("Waiting for a signal", "!Retrying</span>", "!Retry now", "!<ok>")
	}
	v.open("executions?state=retrying").expect("No executions here")
	v.open("queues").expect("1 suspended")
	v.open("queue?name=default").expect("<dt>Suspended")
	v.open("").expect("<dt>Suspended")

	send := func(payload string) *visitor {
		return v.submit("execution-signal", url.Values{"id": {id}, "name": {"<ok> "}, "payload": {payload}})
	}
	send("yes").expect("not valid JSON")
	send("1").expect("was sent")
	send(" 1").expect("was sent")
	send("2").expect("different payload")
	v.Advance(time.Second)
	v.open("execution?id="+id).expect("Succeeded", "received signal &lt;ok&gt;", "!Send a signal")
}

func TestAChildLinksToItsParentAndCanBeForgotten(t *testing.T) {
	v := visitOrder(t, func(ctx context.Context) error {
		child, err := durable.StartJob[int](ctx, "ship", client.Job{Queue: "post"})
		if err == nil {
			_, err = child.Result(ctx)
		}
		return err
	})
	parent := v.executionID()
	v.open(v.find(`href="([^"]*)"><bdi>ship<`)).expect("order-42 / ship", parent+`">its parent`, "!Journal")
	v.submit("execution-cancel", url.Values{"id": {v.executionID()}, "confirmed": {"yes"}}).expect(parent + `">its parent`)
	v.Advance(time.Second)
	v.open("execution?id=" + parent).expect(`name="forget" value="ship"`)
	v.submit("execution-requeue", url.Values{"id": {parent}, "forget": {"ship"}}).expect("Forgot <bdi>ship")
	v.Advance(time.Second)
	v.open("execution?id=" + parent).expect("Waiting for 1 child")
}

func TestALongJournalHasPagesAndALongValueADownload(t *testing.T) {
	long := strings.Repeat("x", 1000)
	v := visitOrder(t, func(ctx context.Context) (err error) {
		for i := 0; i <= 100 && err == nil; i++ {
			_, err = durable.Run(ctx, fmt.Sprint("part-", i), func(context.Context) (string, error) { return fmt.Sprint(long, i), nil })
		}
		return err
	})
	v.expect("Entries: 101", "part-99", "!part-100", "!"+long)
	v.open(v.find(`rel="next" href="(.*?)"`)).expect("part-100", "!part-99", "First page")
	if got := v.open(v.find(`href="(journal-download.*?)"`)).page; got != `"`+long+`100"` {
		t.Errorf("the download is %q", got)
	}
	v.open("job?id=order-42&journal=nonsense").expect("Check your input", "Timeline")
}
