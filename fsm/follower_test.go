package fsm

import (
	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// logStep is an encoded log entry, and the changes that a restore or damage made to the rows before it.
type logStep struct {
	Edits []rowEdit `json:",omitempty"`
	Entry []byte
}

// steps returns everything that a follower needs to arrive at the recorder's rows.
func (r *recorder) steps() []logStep {
	steps := make([]logStep, len(r.log))
	for i, e := range r.log {
		steps[i] = logStep{r.edits[i], rows.MustEncode(e.MarshalVT())}
	}
	return steps
}

// follower applies a recorded log. Like a real replica, it keeps a hash of all its writes in order, so a difference still shows
// after the rows have been overwritten or have expired. The hash also covers which commands and items were refused.
type follower struct {
	*memState
	m     *Machine
	index uint64
	chain *xxhash.Digest
	// copier copies only if the test steps it.
	copier copier
	// timerChanges are those of the last entry.
	timerChanges []rows.TimerChange
}

func newFollower() *follower {
	f := &follower{memState: newMemState(), chain: xxhash.New()}
	f.restart()
	return f
}

func (f *follower) restart() { f.m = Open(1, f.memState) }

// prepare makes a step's edits and returns its entry.
func (f *follower) prepare(step logStep) *storagev1.Entry {
	for _, edit := range step.Edits {
		if edit.Deleted {
			f.memState.Delete(edit.Key)
		} else {
			f.memState.Set(edit.Key, edit.Value)
		}
	}
	if len(step.Edits) > 0 {
		f.copier = copier{}
		f.restart()
	}
	e := &storagev1.Entry{}
	rows.MustDecode(nil, step.Entry, e.UnmarshalVTUnsafe)
	return e
}

func (f *follower) apply(e *storagev1.Entry) []result.Result {
	f.index++
	results, effects := f.m.Apply(f.copier.mirror(f), f.index, e)
	f.timerChanges = effects.TimerChanges
	for _, r := range results {
		var items []byte
		for _, item := range r.Items {
			items = append(items, byte(codeOf(item.Refusal)))
		}
		f.note('c', []byte{byte(codeOf(r.Refusal))}, items)
	}
	return results
}

func codeOf(r *result.Refusal) result.Code {
	if r == nil {
		return result.OK
	}
	return r.Code
}

func (f *follower) note(operation byte, a, b []byte) {
	for _, part := range [...][]byte{{operation}, rows.EncodeU64(uint64(len(a))), a, rows.EncodeU64(uint64(len(b))), b} {
		_, _ = f.chain.Write(part) // never fails
	}
}

func (f *follower) Set(key, value []byte) {
	f.note('s', key, value)
	f.memState.Set(key, value)
}

func (f *follower) Delete(key []byte) {
	f.note('d', key, nil)
	f.memState.Delete(key)
}

func (f *follower) DeleteRange(start, end []byte) {
	f.note('r', start, end)
	f.memState.DeleteRange(start, end)
}
