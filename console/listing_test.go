package console

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// sparseList is an API whose newest-first list of executions goes back one minute from listStart with each call.
type sparseList struct {
	// The call with the number matchAt returns an execution, and that with the number endAt reaches the end of a trimmed event log.
	matchAt, endAt int
	callTime       time.Duration
}

var listStart = time.Date(1999, 1, 1, 12, 0, 0, 0, time.UTC)

func (l sparseList) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/proto")
	var req v1.ListExecutionsRequest
	if body, _ := io.ReadAll(r.Body); !strings.HasSuffix(r.URL.Path, "/ListExecutions") || proto.Unmarshal(body, &req) != nil {
		return
	}
	time.Sleep(l.callTime)
	call, _ := strconv.Atoi(req.PageToken)
	call++
	reached := timestamppb.New(listStart.Add(-time.Duration(call) * time.Minute))
	res := &v1.ListExecutionsResponse{NextPageToken: strconv.Itoa(call), SearchedTo: reached}
	if call == l.endAt {
		res = &v1.ListExecutionsResponse{KnownFrom: reached}
	}
	if call == l.matchAt {
		res.Executions = []*v1.Execution{{Id: "id", JobId: "rare-job"}}
	}
	body, _ := proto.Marshal(res)
	_, _ = w.Write(body)
}

func TestANewestFirstSearchSaysHowFarBackItGot(t *testing.T) {
	const unfinished = "The search is not finished"
	for name, test := range map[string]struct {
		api          sparseList
		page         string
		shows, hides []string
	}{
		"a match in the last call": {
			api: sparseList{matchAt: 64}, shows: []string{"rare-job", unfinished, "1999-01-01T10:56:00", "Continue searching", "page=64"},
		},
		"a match after the last call": {
			api: sparseList{matchAt: 65}, shows: []string{"Nothing found so far", "1999-01-01T10:56:00", "page=64"}, hides: []string{"rare-job"},
		},
		"a continued search": {api: sparseList{matchAt: 65}, page: "64", shows: []string{"rare-job"}},
		"slow calls":         {api: sparseList{callTime: 300 * time.Millisecond}, shows: []string{"1999-01-01T11:56:00", "page=4"}},
		"the end of the event log": {
			api: sparseList{endAt: 20},
			shows: []string{
				"Older executions were not searched", "1999-01-01T11:40:00", "where the event log ends",
				`handler=rare&amp;order=any">list in any order`,
			},
			hides: []string{unfinished, "Nothing matches", "Continue searching", `class="stack" data-live`},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := New(Config{Access: openAccess{}, SignIn: access.NoSignIn{}, Logger: slog.New(slog.DiscardHandler), API: handlerAPI(test.api)})
				w := httptest.NewRecorder()
				h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, Path+"executions?order=newest&handler=rare&page="+test.page, nil))
				for _, text := range test.shows {
					if !strings.Contains(w.Body.String(), text) {
						t.Errorf("the page lacks %q", text)
					}
				}
				for _, text := range test.hides {
					if strings.Contains(w.Body.String(), text) {
						t.Errorf("the page has %q", text)
					}
				}
			})
		})
	}
}
