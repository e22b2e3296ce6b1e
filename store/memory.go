package store

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/RaduBerinde/btreemap"
)

// rowTree holds rows in key order. A clone shares its nodes with the original until either is changed.
type rowTree = btreemap.BTreeMap[[]byte, []byte]

const treeDegree = 6

// memoryRow is a row, or with a nil value its absence.
type memoryRow struct{ key, value []byte }

// Memory is a deterministic in-memory [Engine] for tests and the simulation. It can undo the commits that have not been synced yet,
// so that Crash can return the state after any of them. It starts no goroutines. See Engine for the methods.
type Memory struct {
	// mu also guards the trees of iterators and snapshots.
	mu      sync.Mutex
	visible *rowTree
	// isShared is set if an iterator or a snapshot was opened on visible.
	isShared bool
	// unsynced holds the rows as they were before each write of each unsynced commit, oldest first.
	unsynced [][]memoryRow
	// commits counts all commits, of which unsynced has the last.
	commits           uint64
	failed            error
	open              int
	gets              uint64
	iters             uint64
	imports, installs uint64
	replaced          replaced
}

// OpenMemory returns an empty engine.
func OpenMemory() *Memory {
	return &Memory{visible: btreemap.New[[]byte, []byte](treeDegree, bytes.Compare)}
}

// Crash returns an engine with the rows that a restart would find if the machine stopped now: those of the commits that
// were waited for, and of the first keep commits after them, 0 <= keep <= Unsynced(). The receiver is left as it is.
func (m *Memory) Crash(keep int) *Memory {
	m.mu.Lock()
	defer m.mu.Unlock()
	restarted := &Memory{visible: m.visible.Clone()}
	for _, commit := range slices.Backward(m.unsynced[keep:]) {
		for _, row := range slices.Backward(commit) {
			restarted.put(row)
		}
	}
	return restarted
}

// Unsynced returns how many commits a crash may lose.
func (m *Memory) Unsynced() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.unsynced)
}

// Fail puts the engine in the failed state, as an I/O error does to Pebble. Every
// later call, including pending waits, returns err.
func (m *Memory) Fail(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.failed == nil {
		m.failed = err
	}
}

func (m *Memory) Get(key []byte) (value []byte, ok bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.gets++
	if m.failed != nil {
		return nil, false, fmt.Errorf("get row: %w", m.failed)
	}
	_, value, ok = m.visible.Get(key)
	return bytes.Clone(value), ok, nil
}

func (m *Memory) NewIter(start, end []byte) (Iterator, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.isShared = true
	return m.newIter(m.visible, start, end)
}

func (m *Memory) newIter(rows *rowTree, start, end []byte) (Iterator, error) {
	m.iters++
	if m.failed != nil {
		return nil, fmt.Errorf("open iterator: %w", m.failed)
	}
	m.open++
	return &memoryIter{engine: m, rows: rows, start: bytes.Clone(start), end: bytes.Clone(end)}, nil
}

func (m *Memory) NewSnapshot() (Snapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.failed != nil {
		return nil, fmt.Errorf("open snapshot: %w", m.failed)
	}
	m.open++
	m.isShared = true
	return &memorySnapshot{m, m.visible, m.replaced.number.Load()}, nil
}

func (m *Memory) NewBatch() Batch { return &memoryBatch{} }

func (m *Memory) Commit(b Batch, sync bool) (wait func() error, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.failed != nil {
		return nil, fmt.Errorf("commit batch: %w", m.failed)
	}
	m.unshare()
	before := make([]memoryRow, 0, b.Len())
	for _, w := range b.(*memoryBatch).writes {
		if w.end != nil {
			before = append(before, m.deleteRange(w.key, w.end)...)
		} else {
			before = append(before, m.put(w.memoryRow))
		}
	}
	m.commits++
	m.unsynced = append(m.unsynced, before)
	if !sync {
		return nil, nil
	}
	number := m.commits
	return func() error { return m.sync(number) }, nil
}

// unshare leaves the current tree to its open readers. It comes before every change.
func (m *Memory) unshare() {
	if m.isShared && m.open > 0 {
		m.visible = m.visible.Clone()
	}
	m.isShared = false
}

// put sets or deletes a row, and returns what it was before.
func (m *Memory) put(row memoryRow) memoryRow {
	if row.value == nil {
		_, row.value, _ = m.visible.Delete(row.key)
	} else {
		_, row.value, _ = m.visible.ReplaceOrInsert(row.key, row.value)
	}
	return row
}

func (m *Memory) deleteRange(start, end []byte) (deleted []memoryRow) {
	for key, value := range m.visible.Ascend(btreemap.GE(start), btreemap.LT(end)) {
		deleted = append(deleted, memoryRow{key, value})
	}
	for _, row := range deleted {
		m.visible.Delete(row.key)
	}
	return deleted
}

// sync makes the commits up to number durable.
func (m *Memory) sync(number uint64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.failed != nil {
		return fmt.Errorf("sync batch: %w", m.failed)
	}
	later := min(int(m.commits-number), len(m.unsynced))
	m.unsynced = slices.Delete(m.unsynced, 0, len(m.unsynced)-later)
	return nil
}

func (m *Memory) Metrics() Metrics {
	m.mu.Lock()
	defer m.mu.Unlock()
	return Metrics{Gets: m.gets, Iters: m.iters, Imports: m.imports, Installs: m.installs}
}

// Close ends the engine. Like Pebble's it reports iterators and snapshots that were left open.
func (m *Memory) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if errors.Is(m.failed, ErrClosed) {
		return fmt.Errorf("close store: %w", ErrClosed)
	}
	if m.failed == nil {
		m.failed = ErrClosed
	}
	if m.open > 0 {
		return fmt.Errorf("close store: %d iterators or snapshots left open", m.open)
	}
	return nil
}

func (m *Memory) closed() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.open--
	return nil
}

// memoryIter reads a few rows with each search, because the tree has no cursor.
type memoryIter struct {
	engine     *Memory
	rows       *rowTree
	start, end []byte
	// ahead holds the current row and some that follow. It is a part of buffer.
	ahead  []memoryRow
	buffer [8]memoryRow
}

// read positions the iterator at the first row within a bound, and reads up to n rows.
func (i *memoryIter) read(from btreemap.LowerBound[[]byte], n int) bool {
	to := btreemap.Max[[]byte]()
	if i.end != nil {
		to = btreemap.LT(i.end)
	}
	i.engine.mu.Lock()
	defer i.engine.mu.Unlock()
	i.ahead = i.buffer[:0]
	i.rows.AscendFunc(from, to, func(key, value []byte) bool {
		i.ahead = append(i.ahead, memoryRow{key, value})
		return len(i.ahead) < n
	})
	return i.Valid()
}

func (i *memoryIter) First() bool { return i.read(btreemap.GE(i.start), len(i.buffer)) }

func (i *memoryIter) Next() bool {
	if len(i.ahead) > 1 {
		i.ahead = i.ahead[1:]
		return true
	}
	return i.Valid() && i.read(btreemap.GT(i.Key()), len(i.buffer))
}

func (i *memoryIter) Find(key []byte) bool {
	i.engine.mu.Lock()
	i.engine.gets++
	i.engine.mu.Unlock()
	return i.read(btreemap.GE(key), 1) && bytes.Equal(i.Key(), key)
}

func (i *memoryIter) SetBounds(start, end []byte) {
	i.start, i.end, i.ahead = bytes.Clone(start), bytes.Clone(end), nil
}

func (i *memoryIter) Valid() bool   { return len(i.ahead) > 0 }
func (i *memoryIter) Key() []byte   { return i.ahead[0].key }
func (i *memoryIter) Value() []byte { return i.ahead[0].value }
func (i *memoryIter) Error() error  { return nil }
func (i *memoryIter) Close() error  { return i.engine.closed() }

type memorySnapshot struct {
	engine *Memory
	rows   *rowTree
	// number is how many installs there were when it was made.
	number uint64
}

func (s *memorySnapshot) Get(key []byte) (value []byte, ok bool, err error) {
	s.engine.mu.Lock()
	defer s.engine.mu.Unlock()
	s.engine.gets++
	if s.engine.failed != nil {
		return nil, false, fmt.Errorf("get row: %w", s.engine.failed)
	}
	if err := s.engine.replaced.check(s.number, key, append(bytes.Clone(key), 0)); err != nil {
		return nil, false, fmt.Errorf("get row: %w", err)
	}
	_, value, ok = s.rows.Get(key)
	return bytes.Clone(value), ok, nil
}

func (s *memorySnapshot) NewIter(start, end []byte) (Iterator, error) {
	s.engine.mu.Lock()
	defer s.engine.mu.Unlock()
	if err := s.engine.replaced.check(s.number, start, end); err != nil {
		return nil, fmt.Errorf("open iterator: %w", err)
	}
	return s.engine.newIter(s.rows, start, end)
}

func (s *memorySnapshot) Close() error { return s.engine.closed() }

// write is one write of a batch. If end is set, it deletes the rows from key up to there.
type write struct {
	memoryRow
	end []byte
}

type memoryBatch struct{ writes []write }

func (b *memoryBatch) Set(key, value []byte) {
	// Never nil: an empty value is a value.
	b.writes = append(b.writes, write{memoryRow: memoryRow{bytes.Clone(key), append([]byte{}, value...)}})
}

func (b *memoryBatch) Delete(key []byte) {
	b.writes = append(b.writes, write{memoryRow: memoryRow{key: bytes.Clone(key)}})
}

func (b *memoryBatch) DeleteRange(start, end []byte) {
	if bytes.Compare(start, end) < 0 {
		b.writes = append(b.writes, write{memoryRow{key: bytes.Clone(start)}, bytes.Clone(end)})
	}
}

func (b *memoryBatch) Len() int { return len(b.writes) }
