package archive

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
)

// KeyID identifies the recipients of a file without revealing them. It has their sorted fingerprints, separated by spaces, and is
// empty without encryption.
type KeyID string

// unrecordedKey stands for the key of an encrypted file whose writer did not record it.
const unrecordedKey KeyID = "unrecorded"

// ID identifies the public keys that k encrypts to.
func (k Keys) ID() KeyID {
	var fingerprints []string
	for _, recipient := range k.recipients {
		if public, ok := recipient.(fmt.Stringer); ok {
			fingerprints = append(fingerprints, checksum([]byte(public.String()))[:16])
		}
	}
	slices.Sort(fingerprints)
	return KeyID(strings.Join(slices.Compact(fingerprints), " "))
}

// keyOf returns the key of a base or segment.
func keyOf(e Encryption, recorded KeyID) KeyID {
	if e == Unencrypted {
		return ""
	}
	return cmp.Or(recorded, unrecordedKey)
}

// reads reports whether each of the recipients in id can read a file. Without recipients, only an unencrypted file can be read.
func (id KeyID) reads(file KeyID) bool {
	recipients := strings.Fields(string(file))
	return file == "" || !slices.ContainsFunc(strings.Split(string(id), " "), func(own string) bool { return !slices.Contains(recipients, own) })
}

// keyUse describes what segments have encrypted with one key: ranges of entries, and the newest snapshot of the control records.
type keyUse struct {
	Runs     []run  `json:"runs,omitempty"`
	Snapshot string `json:"snapshot,omitempty"`
}

// addKeyUse adds a segment to s.Keys.
func (s *summary) addKeyUse(index *segmentIndex) {
	key := keyOf(index.Encryption, index.Key)
	if key == "" {
		return
	}
	use := s.Keys[key]
	for _, section := range index.Sections {
		if section.Last > section.After {
			use.Runs = append(use.Runs, section.run())
		}
	}
	if index.Control != nil && index.Control.Snapshot == index.name {
		use.Snapshot = max(use.Snapshot, index.name)
	}
	s.Keys[key] = use
}

// KeyChange describes the files that the archive's current key cannot read. It is zero if there are none.
type KeyChange struct {
	// Pending has the shards that need a new base before the current key restores their present state, with the names of their
	// newest bases.
	Pending map[uint32]string
	// FromMS is the time from which the current key restores the history, unless shards are pending. It is 0 if the key reads all
	// of the history's files.
	FromMS int64
	// Histories are the earlier histories that have such bases.
	Histories []string
	// IsCertain is false if the files merely do not record their key.
	IsCertain bool
}

// KeyChange compares the files with the recipients that the archive was opened with. After an error, only Histories is incomplete.
func (c *Catalog) KeyChange(ctx context.Context) (KeyChange, error) {
	s := keySurvey{catalog: c, current: c.History.archive.keys.ID(), runs: map[uint32][]run{}}
	s.surveySegments()
	s.surveySteps()
	err := s.surveyEarlierHistories(ctx)
	return s.KeyChange, err
}

// keySurvey is one call of Catalog.KeyChange.
type keySurvey struct {
	KeyChange
	catalog *Catalog
	current KeyID
	// runs has the entries that need another key.
	runs map[uint32][]run
}

// noteKey reports whether a file needs another key.
func (s *keySurvey) noteKey(file KeyID) bool {
	isOther := !s.current.reads(file)
	s.IsCertain = s.IsCertain || isOther && (file != unrecordedKey || s.current == "")
	return isOther
}

func (s *keySurvey) noteBase(b Base) bool { return s.noteKey(keyOf(b.Encryption, b.Key)) }

func (s *keySurvey) surveySegments() {
	c, snapshot := s.catalog, ""
	for _, hr := range c.hours {
		uses := hr.Keys
		if uses == nil && s.current != "" { // an earlier release has written the summary
			uses = map[KeyID]keyUse{unrecordedKey: {hr.Runs, slices.Max(append([]string{""}, hr.Snapshots...))}}
		}
		for key, use := range uses {
			if s.noteKey(key) {
				snapshot = max(snapshot, use.Snapshot)
				for _, r := range use.Runs {
					s.runs[r.Shard], s.FromMS = append(s.runs[r.Shard], r), max(s.FromMS, r.CoveredMS)
				}
			}
		}
	}
	if snapshot == "" {
		return
	}
	replacedMS := c.activeMS + 1
	if i := slices.IndexFunc(c.snapshots, func(next controlSnapshot) bool { return next.segment > snapshot }); i >= 0 {
		replacedMS = c.snapshots[i].timeMS
	}
	s.FromMS = max(s.FromMS, replacedMS)
}

// surveySteps relies on plans choosing the newest step that covers their time.
func (s *keySurvey) surveySteps() {
	c := s.catalog
	for id, steps := range c.steps {
		replacedMS := int64(math.MaxInt64)
		for i, step := range slices.Backward(steps) {
			if !s.needsOtherKey(step) {
				replacedMS = step.FromMS
				continue
			}
			s.FromMS = max(s.FromMS, min(step.ToMS+1, replacedMS))
			if i == len(steps)-1 && c.newest != nil && slices.Contains(c.newest.Shards(), id) {
				if s.Pending == nil {
					s.Pending = map[uint32]string{}
				}
				s.Pending[id] = cmp.Or(step.Base, &Base{}).Name
			}
		}
	}
}

func (s *keySurvey) needsOtherKey(step Step) bool {
	inLog := slices.ContainsFunc(s.runs[step.Shard], func(r run) bool { return r.ShardHistory == step.ShardHistory && r.Last > step.After })
	if step.Base != nil {
		return s.noteBase(*step.Base) || inLog
	}
	for id := range s.catalog.steps {
		if parent, ok := s.catalog.stepToSeal(id); ok && id < step.Shard && (parent.Seal.Heir == step.Shard || parent.Seal.Other == step.Shard) {
			return s.needsOtherKey(parent) || inLog
		}
	}
	return inLog
}

// surveyEarlierHistories reads only their bases, because the last hours of a history have no summaries.
func (s *keySurvey) surveyEarlierHistories(ctx context.Context) error {
	own := s.catalog.History
	histories, _, err := own.archive.Histories(ctx)
	for _, h := range histories {
		if h.ID >= own.ID {
			break
		}
		c := &Catalog{History: h}
		if err := c.loadBases(ctx); err != nil {
			return err
		}
		if slices.ContainsFunc(c.Bases, s.noteBase) {
			s.Histories = append(s.Histories, h.ID)
		}
	}
	return err
}
