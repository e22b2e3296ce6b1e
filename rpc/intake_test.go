package rpc

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const oneJob = `{"schedule":{"delay":"1s"}}`

// zip compresses text as a body is.
func zip(t *testing.T, text []byte) []byte {
	t.Helper()
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	if _, err := w.Write(text); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

// pipeWriter is a response writer with the deadlines of a connection. The response is recorded unless blocks is set, when it
// goes to the connection.
type pipeWriter struct {
	*httptest.ResponseRecorder
	conn   net.Conn
	blocks bool
}

func (w pipeWriter) SetReadDeadline(at time.Time) error  { return w.conn.SetReadDeadline(at) }
func (w pipeWriter) SetWriteDeadline(at time.Time) error { return w.conn.SetWriteDeadline(at) }

func (w pipeWriter) Write(p []byte) (int, error) {
	if w.blocks {
		return w.conn.Write(p)
	}
	return w.ResponseRecorder.Write(p)
}

// stall starts a request that announces 32 MiB, sends part, and then sends nothing. It runs inside a synctest bubble. The
// recorder may be read when calls have ended.
func stall(s *testServer, calls *sync.WaitGroup, path, encoding string, part []byte) *httptest.ResponseRecorder {
	conn, _ := net.Pipe()
	r := httptest.NewRequest("POST", path, io.MultiReader(bytes.NewReader(part), conn))
	r.ContentLength = limits.MaxBatchBytes
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Content-Encoding", encoding)
	w := pipeWriter{ResponseRecorder: httptest.NewRecorder(), conn: conn}
	calls.Go(func() { s.ServeHTTP(w, r) })
	synctest.Wait()
	return w.ResponseRecorder
}

func postJSON(s *testServer, path, body string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest("POST", path, strings.NewReader(body)), httptest.NewRecorder()
	r.Header.Set("Content-Type", "application/json")
	s.ServeHTTP(w, r)
	return w
}

// What callers only announce costs nothing, and they are cut off with an error that can be retried.
func TestStalledCallersKeepNoMemory(t *testing.T) {
	for _, path := range []string{"/v1/jobs:batchCreate", carillonv1connect.JobServiceBatchCreateJobsProcedure} {
		synctest.Test(t, func(t *testing.T) {
			s := newTestServer(t, newFakeBackend(1))
			var calls sync.WaitGroup
			var stalled []*httptest.ResponseRecorder
			for range 2 * limits.MaxInflightBytes / limits.MaxBatchBytes {
				stalled = append(stalled, stall(s, &calls, path, "", []byte("{")))
			}
			if w := postJSON(s, "/v1/jobs", oneJob); w.Code != 200 {
				t.Errorf("beside stalled callers: %d %s", w.Code, w.Body)
			}
			calls.Wait()
			for _, w := range stalled {
				if w.Code != 503 || !strings.Contains(w.Body.String(), "less than 64 KiB per second") {
					t.Errorf("%s: %d %s", path, w.Code, w.Body)
				}
			}
			if used, requests, _ := s.inflight.Usage(); used != 0 || requests != 0 {
				t.Errorf("%d bytes left behind", s.memoryInUse())
			}
		})
	}
}

// reportRoutes are all paths of heartbeats and completions.
var reportRoutes = []string{
	"/v1/workers/heartbeat", "/v1/workers/complete", "/v1/executions/e/heartbeat", "/v1/executions/e/complete",
	carillonv1connect.WorkerServiceHeartbeatProcedure, carillonv1connect.WorkerServiceCompleteProcedure,
	carillonv1connect.WorkerServiceHeartbeatExecutionProcedure, carillonv1connect.WorkerServiceCompleteExecutionProcedure,
}

// An empty report that is admitted gets as far as validation, which answers 400.
func wantReportsAdmitted(t *testing.T, s *testServer) {
	t.Helper()
	for _, path := range reportRoutes {
		if w := postJSON(s, path, "{}"); w.Code != 400 {
			t.Errorf("%s: %d %s", path, w.Code, w.Body)
		}
	}
}

// busy is a request that is being worked on, and so cannot be interrupted.
type busy struct{}

func (busy) Interrupt(time.Duration) bool { return false }

// occupy fills the budget up to total bytes, and returns the function that undoes it.
func occupy(s *testServer, total int64) (free func()) {
	c := &call.Charge{Caller: busy{}}
	s.inflight.Resize(c, total-s.memoryInUse(), call.TierSmallReport)
	return func() { s.inflight.Resize(c, 0, call.TierOrdinary) }
}

func TestHeartbeatsAndCompletionsHaveAReserve(t *testing.T) {
	s := newTestServer(t, newFakeBackend(1))
	occupy(s, limits.MaxInflightBytes)
	if w := postJSON(s, "/v1/jobs", oneJob); w.Code != 429 {
		t.Errorf("an ordinary call: %d %s", w.Code, w.Body)
	}
	wantReportsAdmitted(t, s)
	if w := postJSON(s, carillonv1connect.ClusterServiceGetClockProcedure, "{}"); w.Code != 200 {
		t.Errorf("the version check that precedes a report: %d %s", w.Code, w.Body)
	}

	occupy(s, limits.MaxInflightBytes+limits.ReportReserveBytes/2)
	for size, want := range map[int]int{limits.SmallReportBytes: 400, limits.SmallReportBytes + 1: 429} {
		if w := postJSON(s, "/v1/workers/complete", "x"+strings.Repeat(" ", size-1)); w.Code != want {
			t.Errorf("a completion of %d bytes: %d %s", size, w.Code, w.Body)
		}
	}
}

// Callers that stall on the reserved routes themselves, in sending or in reading, lose their memory to a worker at once.
func TestHeartbeatsDisplaceStalledCallers(t *testing.T) {
	for name, hold := range map[string]func(*testServer, *sync.WaitGroup){
		"sender": func(s *testServer, calls *sync.WaitGroup) {
			stall(s, calls, "/v1/workers/heartbeat", "", make([]byte, 1000))
		},
		"compressing sender": func(s *testServer, calls *sync.WaitGroup) {
			stall(s, calls, carillonv1connect.WorkerServiceCompleteProcedure, "gzip", []byte{0x1f})
		},
		"reader": func(s *testServer, calls *sync.WaitGroup) {
			conn, _ := net.Pipe()
			r := httptest.NewRequest("POST", "/v1/workers/heartbeat", bytes.NewReader(make([]byte, 1000)))
			calls.Go(func() { s.ServeHTTP(pipeWriter{httptest.NewRecorder(), conn, true}, r) })
			synctest.Wait()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, began := newTestServer(t, newFakeBackend(1)), time.Now()
				var calls sync.WaitGroup
				hold(s, &calls)
				occupy(s, limits.MaxInflightBytes+limits.ReportReserveBytes)
				wantReportsAdmitted(t, s)
				calls.Wait()
				if waited := time.Since(began); waited != 0 {
					t.Errorf("the stalled caller was cut off after %v", waited)
				}
			})
		})
	}
}

func TestOrdinaryCallsDisplaceOnlyCallersThatLag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, newFakeBackend(1))
		var calls sync.WaitGroup
		stalled := stall(s, &calls, "/v1/jobs:batchCreate", "", make([]byte, 1000))
		occupy(s, limits.MaxInflightBytes)
		if w := postJSON(s, "/v1/jobs", oneJob); w.Code != 429 {
			t.Errorf("at first: %d %s", w.Code, w.Body)
		}
		time.Sleep(call.ShedLag)
		if w := postJSON(s, "/v1/jobs", oneJob); w.Code != 200 {
			t.Errorf("after %v: %d %s", call.ShedLag, w.Code, w.Body)
		}
		if calls.Wait(); stalled.Code != 429 {
			t.Errorf("the displaced caller: %d %s", stalled.Code, stalled.Body)
		}
	})
}

// A caller that does not read its answer does not keep it, nor the leases in it.
func TestUnreadResponsesAreAbandoned(t *testing.T) {
	synctest.Test(t, testAnswersThatAreNotTaken)
}

func testAnswersThatAreNotTaken(t *testing.T) {
	b := newFakeBackend(1)
	s := newTestServer(t, b)
	const jobs = 3
	for i := range jobs {
		_, err := s.CreateJob(t.Context(), &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{
			Id: fmt.Sprint(i), Schedule: in(0), Payload: make([]byte, limits.DefaultMaxPayloadBytes),
		}})
		if err != nil {
			t.Fatal(err)
		}
	}
	b.pass(1)
	conn, _ := net.Pipe()
	r := httptest.NewRequest("POST", "/v1/workers/claim", strings.NewReader(`{"worker":"w","queues":["default"],"max_executions":1000}`))
	r.Header.Set("Content-Type", "application/json")
	s.ServeHTTP(pipeWriter{httptest.NewRecorder(), conn, true}, r)
	if len(b.released) != jobs {
		t.Errorf("%d of %d leases released", len(b.released), jobs)
	}
}

// What is not announced counts as it arrives, and what is compressed as what it may become, until that is known.
func TestBodiesWithoutALengthAreCharged(t *testing.T) {
	b := newFakeBackend(1)
	s := newTestServer(t, b)
	post := func(path string, body io.Reader, encoding string) *httptest.ResponseRecorder {
		r, w := httptest.NewRequest("POST", path, body), httptest.NewRecorder()
		r.Header.Set("Content-Type", "application/json")
		if encoding != "" {
			r.Header.Set("Content-Encoding", encoding)
		}
		s.ServeHTTP(w, r)
		return w
	}
	unannounced := func(text string) io.Reader { return io.MultiReader(strings.NewReader(text)) }
	const create = carillonv1connect.JobServiceCreateJobProcedure
	job := `{"job":` + oneJob + `}`
	free := occupy(s, limits.MaxInflightBytes-5)
	for _, w := range []*httptest.ResponseRecorder{
		post("/v1/jobs", unannounced(oneJob), ""), post(create, unannounced(job), ""),
		post(create, bytes.NewReader(zip(t, []byte(job))[:4]), "gzip"),
	} {
		if w.Code != 429 || !strings.Contains(w.Body.String(), "resource_exhausted") {
			t.Errorf("without room: %d %s", w.Code, w.Body)
		}
	}
	free()
	var waiting int64
	b.onPoll = func(backend.PollRequest) { waiting = s.memoryInUse() }
	body := zip(t, []byte(`{"worker":"w","queues":["q"]}`))
	for _, w := range []*httptest.ResponseRecorder{
		post("/v1/jobs", unannounced(oneJob), ""), post(create, unannounced(job), ""),
		post(carillonv1connect.WorkerServiceClaimProcedure, bytes.NewReader(body), "gzip"),
	} {
		if w.Code != 200 {
			t.Errorf("with room: %d %s", w.Code, w.Body)
		}
	}
	if waiting != int64(len(body)+(&carillonv1.ClaimRequest{Worker: "w", Queues: []string{"q"}}).SizeVT()) || s.memoryInUse() != 0 {
		t.Errorf("a claim of %d bytes takes room for %d while it waits; %d left behind", len(body), waiting, s.memoryInUse())
	}
}

// Messages of many empty messages would fill the memory many times over before their items are counted.
func TestPartsAreBounded(t *testing.T) {
	s := newTestServer(t, newFakeBackend(1))
	post := func(path, kind, encoding string, body []byte) *httptest.ResponseRecorder {
		r, w := httptest.NewRequest("POST", path, bytes.NewReader(body)), httptest.NewRecorder()
		r.Header.Set("Content-Type", kind)
		if encoding != "" {
			r.Header.Set("Content-Encoding", encoding)
		}
		s.ServeHTTP(w, r)
		return w
	}
	const procedure = carillonv1connect.JobServiceBatchCreateJobsProcedure
	items := bytes.Repeat([]byte{1<<3 | 2, 0}, limits.MaxParts+1)
	objects := []byte(`{"items":[` + strings.Repeat("{},", limits.MaxParts) + "{}]}")
	for name, w := range map[string]*httptest.ResponseRecorder{
		"binary":  post(procedure, "application/proto", "", items),
		"gzip":    post(procedure, "application/proto", "gzip", zip(t, items)),
		"json":    post(procedure, "application/json", "", objects),
		"rest":    post("/v1/jobs:batchCreate", "application/json", "", objects),
		"quoting": post("/v1/jobs:batchCreate", "application/json", "", append([]byte(`{"request_id":"\\\"",`), objects[1:]...)),
	} {
		if w.Code != 400 || !strings.Contains(w.Body.String(), "more than 200000 nested messages") {
			t.Errorf("%s: %d %.200s", name, w.Code, w.Body)
		}
	}
	// Braces in strings are no messages, and below the bound it is the field's own limit that is named.
	for name, body := range map[string]string{
		"in a string": `{"items":[{"job":{"schedule":{"delay":"1s"},"payload_ref":"` + strings.Repeat("{", limits.MaxParts+1) + `"}}]}`,
		"few":         `{"items":[` + strings.Repeat("{},", limits.MaxBatchItems) + "{}]}",
	} {
		if w := post("/v1/jobs:batchCreate", "application/json", "", []byte(body)); strings.Contains(w.Body.String(), "messages") {
			t.Errorf("%s: %d %.200s", name, w.Code, w.Body)
		}
	}
}

// A batch whose caller has gone is not worked through to its end.
func TestProposalsStopWhenTheCallerLeaves(t *testing.T) {
	s := newTestServer(t, newFakeBackend(1))
	ctx, cancel := context.WithCancel(t.Context())
	all := make([]*propose.Chunk, 3*propose.MaxProposalsPerShard)
	for i := range all {
		all[i] = &propose.Chunk{Shard: 1, Items: []int{i}}
	}
	proposed := 0
	failed := map[int]error{}
	s.jobHandlers.Shards.ProposeChunks(ctx, all, func(*propose.Chunk) *storagev1.Command {
		if proposed++; proposed == propose.MaxProposalsPerShard {
			cancel()
		}
		return &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{{}}}}
	}, func(i int, _ result.Item, err error) { failed[i] = err })
	if proposed != propose.MaxProposalsPerShard || len(failed) != len(all) || failed[len(all)-1] != context.Canceled {
		t.Errorf("%d chunks proposed, %d answered, the last with %v", proposed, len(failed), failed[len(all)-1])
	}
}

// Who sends a message that is too large, and looks for the answer when all of it is sent, finds it, up to a bound.
func TestOversizedRequestsReceiveTheError(t *testing.T) {
	s := newTestServer(t, newFakeBackend(1))
	srv := httptest.NewServer(s)
	defer srv.Close()
	const chunk = 1 << 20
	blank := bytes.Repeat([]byte(" "), chunk)
	for _, c := range []struct {
		path    string
		chunks  int
		chunked bool
		status  int
	}{
		{"/v1/jobs", 2, false, 413},
		{"/v1/jobs", 8, false, 413},
		{"/v1/jobs", 8, true, 413},
		{"/v1/jobs:batchCreate", 33, false, 413},
		{"/v1/jobs:batchCreate", 33, true, 413},
		{"/v1/jobs", 64, false, 413},
		{carillonv1connect.JobServiceCreateJobProcedure, 8, false, 400},
		{carillonv1connect.JobServiceCreateJobProcedure, 8, true, 429},
	} {
		conn, err := net.Dial("tcp", srv.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		length := fmt.Sprintf("Content-Length: %d", c.chunks*chunk)
		if c.chunked {
			length = "Transfer-Encoding: chunked"
		}
		fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: h\r\nContent-Type: application/json\r\n%s\r\n\r\n", c.path, length)
		for range c.chunks {
			part := blank
			if c.chunked {
				part = fmt.Appendf(nil, "%x\r\n%s\r\n", chunk, blank)
			}
			if _, err := conn.Write(part); err != nil {
				t.Fatalf("%+v: %v", c, err)
			}
		}
		if c.chunked {
			fmt.Fprint(conn, "0\r\n\r\n")
		}
		res, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatalf("%+v: %v", c, err)
		}
		if body, err := io.ReadAll(res.Body); err != nil || res.StatusCode != c.status || !strings.Contains(string(body), `"code"`) {
			t.Errorf("%+v: %d %s, %v", c, res.StatusCode, body, err)
		}
	}
}
