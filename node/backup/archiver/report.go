package archiver

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/internal/base/truncate"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
)

const (
	maxReportPeriod = 5 * time.Second
	// reportedSplits is how many of the last splits' parents a node reports on after it has removed them.
	reportedSplits  = 8
	maxProblemBytes = 1 << 10
)

// report is what a node broadcasts after each round, and at least once in each period.
type report struct {
	knowledge
	period time.Duration
	// isAttached is true if the node has found the history at its location.
	isAttached bool
	// uploading is the shard whose base the node is uploading, or 0.
	uploading uint32
	// lacking has the shards that the node leads without having the entries that the archive needs next.
	lacking []uint32
	problem string
	key     keyState
}

// reportTimeout returns how long a report is valid if its node sends one in each period.
func reportTimeout(period time.Duration) time.Duration { return max(3*period, 2*time.Second) }

func (s *shared) reportPeriod() time.Duration { return min(s.Every, maxReportPeriod) }

func (s *shared) joinGossip() {
	s.Gossip.Publish(cluster.Topic{Kind: cluster.KindArchive, Period: s.reportPeriod(), State: func() ([][]byte, bool, error) {
		return [][]byte{s.ownReport().encode()}, false, nil
	}})
	s.Gossip.Subscribe(cluster.KindArchive, s.receive)
}

// ownReport covers all replicas on this node, so that a shard's progress outlives the node that archived it.
func (s *shared) ownReport() report {
	statuses, splits := s.Local.Host.Status(), s.Local.Map.Current().Splits()
	shards := []uint32{s.uploaded.Load()}
	for _, status := range statuses {
		shards = append(shards, status.Shard)
	}
	for _, split := range splits[max(0, len(splits)-reportedSplits):] {
		shards = append(shards, split.Parent)
	}
	r := report{knowledge: s.ledger.about(shards), period: s.reportPeriod(), isAttached: s.history.Load() != nil, uploading: s.uploading.Load()}
	r.key = *s.key.Load()
	for _, status := range statuses {
		if last := r.shards[status.Shard].last; status.Established && last != 0 && last+1 < status.LogFirst {
			r.lacking = append(r.lacking, status.Shard)
		}
	}
	if err := s.failures.first(); err != nil {
		r.problem = strings.ToValidUTF8(string(truncate.First([]byte("node "+s.Node+": "+err.Error()), maxProblemBytes)), "\uFFFD")
	}
	return r
}

func (s *shared) receive(store string, payload []byte) error {
	r, err := decodeReport(payload)
	if err != nil {
		return err
	}
	s.ledger.learn(r.knowledge)
	previous := s.reports.put(store, r)
	switch own := s.ledger.about(nil); {
	case r.history != own.history && r.history != previous.history:
		s.wakeLog.Notify() // the controller may have begun a history
	case r.history == own.history && len(r.shards) == 0 && len(previous.shards) > 0:
		s.announce() // the node has restarted, and would otherwise have to list the archive
	}
	return nil
}

// reports holds the last report of each other node. It is safe for concurrent use.
type reports struct {
	mu      sync.Mutex
	byStore map[string]receivedReport
}

type receivedReport struct {
	report
	expires time.Time
}

func (rs *reports) put(store string, r report) (previous report) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.byStore == nil {
		rs.byStore = map[string]receivedReport{}
	}
	previous = rs.byStore[store].report
	rs.byStore[store] = receivedReport{r, time.Now().Add(reportTimeout(r.period))}
	return previous
}

func (rs *reports) isValid(store string) bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return time.Now().Before(rs.byStore[store].expires)
}

// valid returns the reports that have not expired, in order of store.
func (rs *reports) valid() (all []report) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	for _, store := range slices.Sorted(maps.Keys(rs.byStore)) {
		if r := rs.byStore[store]; time.Now().Before(r.expires) {
			all = append(all, r.report)
		}
	}
	return all
}

// A report is encoded as a sequence of varints, and of strings after their lengths. A later release may append fields.

func (r report) encode() []byte {
	var b []byte
	numbers := func(values ...uint64) {
		for _, v := range values {
			b = binary.AppendUvarint(b, v)
		}
	}
	text := func(s string) { b = append(binary.AppendUvarint(b, uint64(len(s))), s...) }
	var attached uint64
	if r.isAttached {
		attached = 1
	}
	text(r.history)
	text(r.problem)
	numbers(uint64(r.period), attached, uint64(r.uploading), uint64(r.control.fromMS), uint64(r.control.coveredMS), uint64(r.recoveryMS))
	numbers(uint64(len(r.lacking)))
	for _, id := range r.lacking {
		numbers(uint64(id))
	}
	numbers(uint64(len(r.shards)))
	for id, p := range r.shards {
		numbers(uint64(id), p.shardHistory, p.after, p.last, uint64(p.fromMS), uint64(p.coveredMS))
		text(p.base.name)
		numbers(p.base.index, uint64(p.base.fromMS), p.seal.index, uint64(p.seal.timeMS), uint64(p.seal.heir), uint64(p.seal.other))
	}
	text(string(r.key.id))
	text(r.key.message)
	numbers(uint64(len(r.key.pending)))
	for id, base := range r.key.pending {
		numbers(uint64(id))
		text(base)
	}
	return b
}

func decodeReport(payload []byte) (r report, err error) {
	in := &fieldReader{rest: payload}
	r.history, r.problem = in.text(), in.text()
	r.period, r.isAttached, r.uploading = time.Duration(in.number()), in.number() == 1, in.shard()
	r.control.fromMS, r.control.coveredMS, r.recoveryMS = in.time(), in.time(), in.time()
	for n := in.number(); n > 0 && in.err == nil; n-- {
		r.lacking = append(r.lacking, in.shard())
	}
	r.shards = map[uint32]progress{}
	for n := in.number(); n > 0 && in.err == nil; n-- {
		id := in.shard()
		r.shards[id] = progress{
			in.number(), run{in.number(), in.number(), in.time(), in.time()},
			baseRef{in.text(), in.number(), in.time()}, sealRef{in.number(), in.time(), in.shard(), in.shard()},
		}
	}
	r.key = keyState{id: archive.KeyID(in.text()), message: in.text(), pending: map[uint32]string{}}
	for n := in.number(); n > 0 && in.err == nil; n-- {
		id := in.shard()
		r.key.pending[id] = in.text()
	}
	return r, in.err
}

var errShortReport = errors.New("decode the state of the archive: the message is incomplete")

// fieldReader decodes fields in sequence. After an error, every field is zero.
type fieldReader struct {
	rest []byte
	err  error
}

func (f *fieldReader) number() uint64 {
	v, n := binary.Uvarint(f.rest)
	if n <= 0 {
		f.rest, f.err = nil, errShortReport
		return 0
	}
	f.rest = f.rest[n:]
	return v
}

func (f *fieldReader) time() int64   { return int64(f.number()) }
func (f *fieldReader) shard() uint32 { return uint32(f.number()) }

func (f *fieldReader) text() string {
	n := f.number()
	if n > uint64(len(f.rest)) {
		f.rest, f.err = nil, errShortReport
		return ""
	}
	s := string(f.rest[:n])
	f.rest = f.rest[n:]
	return s
}
