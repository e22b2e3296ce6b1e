//go:build soak

package ageing

import (
	"io"
	"math"
	"net/http"
	"path"
	"runtime"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	module       = "github.com/carillon-scheduler/carillon/"
	liveHeap     = "live heap bytes"
	packageHeap  = liveHeap + " allocated by "
	metricSeries = "metric series"
	// heapSampleBytes is the mean distance between the allocations that the heap profile records.
	heapSampleBytes = 1024
)

// sample maps the names of measures to their values.
type sample map[string]int

func (s *server) sample() sample {
	m := sample{"goroutines": runtime.NumGoroutine()}
	measureHeap(m)
	layout, err := s.api.GetBackupLayout(s.t.Context(), &v1.GetBackupLayoutRequest{})
	s.check(err)
	for _, shard := range layout.Shards {
		s.countRows(m, shard)
	}
	s.countEvents(m)
	s.countControlRecords(m)
	s.countMetricSeries(m)
	return m
}

func (s *server) countRows(m sample, shard uint32) {
	for req := (&v1.ExportShardRequest{Shard: shard}); ; {
		page, err := s.api.ExportShard(s.t.Context(), req)
		s.check(err)
		for rows := page.Rows; len(rows) > 0; {
			key, keySize := protowire.ConsumeBytes(rows)
			_, valueSize := protowire.ConsumeBytes(rows[keySize:])
			rows = rows[keySize+valueSize:]
			m["rows of kind "+kindOf(key)]++
		}
		if req.PageToken = page.NextPageToken; req.PageToken == "" {
			return
		}
	}
}

// kindOf returns the letters of a row's kind and subkind, which are listed in fsm/keys.
func kindOf(key []byte) string {
	switch key[0] {
	case keys.KindSettings:
		return string(key[:2]) + " (settings)"
	case keys.KindPermit:
		return string(key[:2]) + " (permits)"
	case keys.KindIdempotency, keys.KindExtended:
		return string(key[:2])
	default:
		return string(key[:1])
	}
}

// countEvents reads the event log, which an export leaves out.
func (s *server) countEvents(m sample) {
	for req := (&v1.ReadEventsRequest{Start: &v1.EventStart{Oldest: true}}); ; {
		page, err := s.api.ReadEvents(s.t.Context(), req)
		s.check(err)
		if m["events"] += len(page.Events); page.CaughtUp {
			return
		}
		req = &v1.ReadEventsRequest{Cursor: page.Cursor}
	}
}

func (s *server) countControlRecords(m sample) {
	res, err := s.etcd.Get(s.t.Context(), "", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	s.check(err)
	m["control records"] = len(res.Kvs)
	for _, kv := range res.Kvs {
		m["control records in "+path.Dir(string(kv.Key))]++
	}
}

// countMetricSeries counts a histogram by its sum and count only, so that one rare status code does not add a series for each bucket.
func (s *server) countMetricSeries(m sample) {
	res, err := http.Get("http://" + s.node.Address + "/metrics")
	s.check(err)
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode != http.StatusOK {
		s.t.Fatalf("read the metrics: %s, %v", res.Status, err)
	}
	for line := range strings.Lines(string(body)) {
		if end := strings.IndexAny(line, "{ "); end > 0 && line[0] != '#' && !strings.HasSuffix(line[:end], "_bucket") {
			m[metricSeries+" of "+line[:end]]++
		}
	}
}

// measureHeap records the whole live heap, and the share of each of Carillon's packages, in which a much smaller leak is visible.
func measureHeap(m sample) {
	runtime.GC()
	runtime.GC() // a sync.Pool keeps its contents for one collection
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	m[liveHeap] = int(stats.HeapAlloc)
	var records []runtime.MemProfileRecord
	n, ok := runtime.MemProfile(nil, false)
	for !ok {
		records = make([]runtime.MemProfileRecord, n+100)
		n, ok = runtime.MemProfile(records, false)
	}
	for _, r := range records[:n] {
		if pkg := allocatingPackage(r.Stack()); pkg != "" && pkg != "integration/ageing" {
			bytes := float64(r.InUseBytes())
			sampledShare := 1 - math.Exp(-bytes/float64(r.InUseObjects())/heapSampleBytes)
			m[packageHeap+pkg] += int(bytes / sampledShare)
		}
	}
}

// allocatingPackage returns the innermost package of a stack that is neither standard nor generated, or "" if that is a dependency.
func allocatingPackage(stack []uintptr) string {
	for frames := runtime.CallersFrames(stack); ; {
		frame, more := frames.Next()
		function, isOwn := strings.CutPrefix(frame.Function, module)
		if isOwn && !strings.HasPrefix(function, "proto/") {
			pkg, _, _ := strings.Cut(function, ".")
			return pkg
		}
		if host, _, ok := strings.Cut(function, "/"); !more || ok && strings.Contains(host, ".") {
			return ""
		}
	}
}
