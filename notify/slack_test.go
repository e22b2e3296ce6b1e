package notify

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"unicode/utf16"
	"unicode/utf8"
)

func TestJobTextStaysTextInSlack(t *testing.T) {
	texts := make(chan string, 1)
	hook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		var body struct{ Text string }
		if err := json.NewDecoder(req.Body).Decode(&body); err != nil {
			t.Error(err)
		}
		texts <- body.Text
	}))
	defer hook.Close()
	slack, err := NewSlack(hook.URL)
	check(t, err)
	const markup = "<!channel> ``` *bold* <https://example.com|here>"
	long, id := strings.Repeat("&", 4000), strings.Repeat("x", 128)
	check(t, slack.Send(t.Context(), &Message{
		Kind: Failed, JobID: "@channel", Tenant: id, Queue: id, Jobs: []string{long}, Error: markup + long, Log: long + markup + " end", URL: "https://jobs.example/e?a&b",
	}))
	text := <-texts
	if strings.Count(text, "<") != 1 || strings.Count(text, "```") != 2 || !strings.Contains(text, "Job: `@channel`") ||
		!strings.HasSuffix(text, " end\n```\n<https://jobs.example/e?a&amp;b|Open in the console>") || utf8.RuneCountInString(text) > 4000 {
		t.Errorf("the text is %s", text)
	}
}

func TestSlackErrorsTellAnOutageFromARejectionAndHideTheURL(t *testing.T) {
	for status, isRejection := range map[int]bool{400: true, 302: false, 404: false, 429: false, 500: false} {
		hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { http.Error(w, "Cannot POST "+r.URL.Path, status) }))
		defer hook.Close()
		slack, err := NewSlack(hook.URL + "/secret")
		check(t, err)
		if err := slack.Send(t.Context(), &Message{}); err == nil || errors.Is(err, ErrRejected) != isRejection || strings.Contains(err.Error(), "secret") {
			t.Errorf("status %d: %v", status, err)
		}
	}
}

func TestAWholeMessageFitsDiscord(t *testing.T) {
	for _, character := range []string{"x", "&", "語", "😀"} {
		for _, size := range []int{1, 128, 500, 4000} {
			long, link := strings.Repeat(character, size), "https://jobs.example/"+strings.Repeat("x", min(size, 900))
			text := slackText(&Message{
				Kind: Failed, JobID: long, Tenant: long, Queue: long, ExecutionID: long, Total: 2, Error: "why" + long, Log: long + "end", URL: link,
				details: details{title: "a" + long, item: long, sequence: long, blockedCount: 1, blockedJobs: []string{long}, links: []field{{"Step page", link}}},
			})
			if n := len(utf16.Encode([]rune(text))); n > 2000 {
				t.Errorf("%d times %s makes %d characters", size, character, n)
			}
			contains(t, text, "Error: `why", "end\n```\n<"+link+"|Open")
		}
	}
}
