package archiver

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
)

// pruningSlack is how long the status may mention a file after its retention: the log is pruned in whole hours, once an hour, and
// the check after that notices it.
const pruningSlack = 3 * time.Hour

// keyState is the part of a report about encryption. Only the controller, which lists the archive, sets more than id.
type keyState struct {
	id archive.KeyID
	// pending has the shards that need a newer base than the one named. It is never modified.
	pending map[uint32]string
	message string
}

// keysDiffer reports whether another node encrypts to other recipients, as during a rolling restart.
func (s *shared) keysDiffer() bool {
	return slices.ContainsFunc(s.reports.valid(), func(r report) bool { return r.key.id != s.key.Load().id })
}

// keyChange returns what the controller has found. No shard is pending while the keys differ, because entries with the old key
// could follow its new base.
func (s *shared) keyChange() keyState {
	if s.keysDiffer() {
		return keyState{message: "keep all keys: the nodes differ in their --archive-recipient, or some are too old to report it"}
	}
	state := *s.key.Load()
	for _, r := range s.reports.valid() {
		if state.message == "" {
			state = r.key
		}
	}
	return state
}

// keyWatcher finds out what needs an earlier key, and when that may have changed. It belongs to the pruner.
type keyWatcher struct {
	*shared
	differed bool
	// before is the ledger from just before the last listing, or nil once hasProgressed has reported the new bases.
	before map[uint32]progress
}

// hasProgressed reports, once each, that the nodes have come to agree on the key and that all pending shards have new bases.
func (w *keyWatcher) hasProgressed() bool {
	differed := w.differed
	if w.differed = w.keysDiffer(); differed || w.differed {
		return !w.differed
	}
	pending := w.key.Load().pending
	if len(pending) == 0 || w.before == nil {
		return false
	}
	for id := range pending {
		if p := w.ledger.of(id); p.base == w.before[id].base && p.seal == w.before[id].seal {
			return false
		}
	}
	w.before = nil
	return true
}

// publish adds the result of a listing to this node's reports. The listing began when the ledger was as in before.
func (w *keyWatcher) publish(change archive.KeyChange, before map[uint32]progress) {
	w.before = before
	// The log is kept from the hour of the oldest base, and the first new bases share their hour with older segments.
	w.key.Store(&keyState{w.key.Load().id, change.Pending, describeKeyChange(change, w.Retention+w.BaseEvery+pruningSlack)})
}

// describeKeyChange returns "" if no earlier key is needed. kept is how long it takes until a file has been pruned.
func describeKeyChange(change archive.KeyChange, kept time.Duration) string {
	var reasons []string
	if len(change.Pending) > 0 {
		reasons = append(reasons, "every restore needs it until these shards have new bases: "+joinShards(slices.Sorted(maps.Keys(change.Pending))))
	} else if change.FromMS != 0 {
		reasons = append(reasons, fmt.Sprintf("times before %s need it, and it can be discarded when their files have been pruned, by about %s",
			archive.FormatTime(change.FromMS), archive.FormatTime((change.FromMS+kept.Milliseconds())/60_000*60_000)))
	}
	if len(change.Histories) > 0 {
		reasons = append(reasons, "these histories need it until they are deleted: "+alarm.Join(change.Histories))
	}
	switch {
	case reasons == nil:
		return ""
	case change.IsCertain:
		return "keep the earlier key: " + strings.Join(reasons, "; ")
	}
	return "files from before the upgrade do not record their key; if it was another one, keep it: " + strings.Join(reasons, "; ")
}
