package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/backup/objstore"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	summariesFolder = "summaries"
	// concurrentReads hides the latency of S3.
	concurrentReads = 16
)

// run is a range of a shard's log that the archive has without a hole.
type run struct {
	Shard        uint32 `json:"shard"`
	ShardHistory uint64 `json:"shardHistory,string,omitempty"`
	After        uint64 `json:"after"`
	Last         uint64 `json:"last"`
	CoveredMS    int64  `json:"coveredMs"`
	Seal         *Seal  `json:"seal,omitempty"`
	// Checksum is that of the entry Last, or 0.
	Checksum uint32 `json:"checksum,omitempty"`
}

// mergeRuns sorts runs, and joins those that touch or overlap.
func mergeRuns(runs []run) (merged []run) {
	slices.SortFunc(runs, func(a, b run) int {
		return cmp.Or(cmp.Compare(a.Shard, b.Shard), cmp.Compare(a.ShardHistory, b.ShardHistory), cmp.Compare(a.After, b.After))
	})
	for _, r := range runs {
		if n := len(merged) - 1; n >= 0 && merged[n].Shard == r.Shard && merged[n].ShardHistory == r.ShardHistory && r.After <= merged[n].Last {
			m := &merged[n]
			if r.Last > m.Last || r.Last == m.Last && m.Checksum == 0 {
				m.Checksum = r.Checksum
			}
			if m.Seal == nil || r.Seal != nil && r.Seal.TimeMS < m.Seal.TimeMS {
				m.Seal = r.Seal
			}
			m.Last, m.CoveredMS = max(m.Last, r.Last), max(m.CoveredMS, r.CoveredMS)
		} else {
			merged = append(merged, r)
		}
	}
	return merged
}

// summary is what a catalog needs to know of the segments of one hour. A stored summary is only a cache, which saves reading
// thousands of indexes. It is used while the names and sizes of the hour's files match Listing.
type summary struct {
	origin
	Listing string `json:"listing"`
	Runs    []run  `json:"runs"`
	// Snapshots are the segments with control records. ControlMS is the time of the last control note, and Map the newest map.
	Snapshots []string `json:"snapshots"`
	ControlMS int64    `json:"controlMs"`
	Map       []byte   `json:"map"`
	// The files that this hour's segments name: snapshots that are not in Snapshots, segments of other hours, and bases.
	NamedSnapshots []string `json:"namedSnapshots"`
	NamedSegments  []string `json:"namedSegments"`
	NamedBases     []string `json:"namedBases"`
	// Keys is nil in the summaries of releases that did not record keys.
	Keys map[KeyID]keyUse `json:"keys"`
}

// hour is one folder of segments.
type hour struct {
	summary
	name           string
	startMS        int64
	files          []objstore.Object
	problems       []Problem
	hasSummaryFile bool
}

func summaryName(hour string) string { return path.Join(summariesFolder, hour+".json") }

func isTemporary(o objstore.Object) bool { return strings.HasSuffix(o.Name, objstore.TemporarySuffix) }

func (hr *hour) has(segment string) bool {
	_, found := slices.BinarySearchFunc(hr.files, path.Base(segment), func(o objstore.Object, name string) int { return strings.Compare(o.Name, name) })
	return found
}

// loadHour lists an hour's files and fills in its summary. If thorough is set, it does not trust a stored one.
func (h *History) loadHour(ctx context.Context, hr *hour, thorough bool) (err error) {
	if hr.files, err = h.archive.location.List(ctx, h.path(logFolder, hr.name)); err != nil {
		return err
	}
	hr.files = slices.DeleteFunc(hr.files, isTemporary)
	listing := checksum(fmt.Append(nil, hr.files))
	var stored summary
	err = h.readDocument(ctx, summaryName(hr.name), &stored)
	problem, isProblem := problemOf(h.path(summaryName(hr.name)), err)
	switch {
	case err == nil && stored.Listing == listing && !thorough:
		hr.summary, hr.hasSummaryFile = stored, true
		return nil
	case err != nil && !isProblem:
		return err
	case isProblem && thorough && !errors.Is(err, fs.ErrNotExist):
		hr.problems = append(hr.problems, problem)
	}
	hr.Keys = map[KeyID]keyUse{}
	b := summaryBuilder{hour: hr, snapshots: map[string]bool{}, segments: map[string]bool{}, bases: map[string]bool{}}
	problems, err := h.readIndexes(ctx, hr, b.add)
	hr.problems = append(hr.problems, problems...)
	b.finish()
	hr.origin, hr.Listing = h.originOf(summaryName(hr.name)), listing
	return err
}

// readIndexes calls fn for each intact segment of an hour, in any order but never concurrently, and returns the other files.
func (h *History) readIndexes(ctx context.Context, hr *hour, fn func(*segmentIndex) error) (problems []Problem, err error) {
	var mu sync.Mutex
	err = inParallel(ctx, hr.files, func(ctx context.Context, file objstore.Object) error {
		name := path.Join(logFolder, hr.name, file.Name)
		index, err := h.readListedIndex(ctx, name, file)
		mu.Lock()
		defer mu.Unlock()
		if err == nil {
			err = fn(index)
		}
		if problem, ok := problemOf(h.path(name), err); ok {
			problems, err = append(problems, problem), nil
		}
		return err
	})
	return problems, err
}

func (h *History) readListedIndex(ctx context.Context, name string, file objstore.Object) (*segmentIndex, error) {
	if _, ok := timeOf(name); !ok || file.IsFolder || !strings.HasSuffix(name, segmentSuffix) {
		return nil, foreign{damaged("%s", unknownObject(h.path(name)).Detail)}
	}
	index, err := h.readIndex(ctx, name)
	if err == nil && file.Size != index.dataStart+index.DataBytes {
		err = damaged("%s has %d bytes instead of %d; it was truncated or altered", h.path(name), file.Size, index.dataStart+index.DataBytes)
	}
	return index, err
}

func inParallel[T any](ctx context.Context, items []T, fn func(context.Context, T) error) error {
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(concurrentReads)
	for _, item := range items {
		if groupCtx.Err() == nil {
			group.Go(func() error { return fn(groupCtx, item) })
		}
	}
	return cmp.Or(group.Wait(), ctx.Err())
}

// summaryBuilder adds segments to the summary of an hour. Its maps hold the files that they name.
type summaryBuilder struct {
	*hour
	snapshots, segments, bases map[string]bool
	mapVersion                 uint64
	// merged is the number of runs after they were last merged.
	merged int
}

func (b *summaryBuilder) add(index *segmentIndex) error {
	if note := index.Control; note != nil {
		if note.Snapshot == index.name {
			m, err := shard.DecodeMap(note.Map)
			if err != nil {
				return damaged("%s has an invalid shard map: %v", index.Path, err)
			}
			if m.Version() >= b.mapVersion {
				b.Map, b.mapVersion = note.Map, m.Version()
			}
			b.Snapshots = append(b.Snapshots, index.name)
		}
		timeMS, _ := timeOf(index.name)
		b.ControlMS = max(b.ControlMS, timeMS)
		b.snapshots[note.Snapshot], b.snapshots[note.Replaces] = true, true
	}
	if path.Dir(index.Previous) != path.Dir(index.name) || !b.has(index.Previous) {
		b.segments[index.Previous] = true
	}
	for _, s := range index.Sections {
		b.Runs = append(b.Runs, s.run())
		b.bases[s.Base] = true
	}
	b.addKeyUse(index)
	if len(b.Runs) > 2*b.merged+1024 { // an hour has a million sections if there are many shards
		b.merge()
	}
	return nil
}

func (b *summaryBuilder) merge() {
	b.Runs = mergeRuns(b.Runs)
	b.merged = len(b.Runs)
	for key, use := range b.Keys {
		b.Keys[key] = keyUse{mergeRuns(use.Runs), use.Snapshot}
	}
}

func (b *summaryBuilder) finish() {
	b.merge()
	slices.Sort(b.Snapshots)
	for _, own := range b.Snapshots {
		delete(b.snapshots, own)
	}
	names := func(set map[string]bool) []string {
		delete(set, "")
		return slices.Sorted(maps.Keys(set))
	}
	b.NamedSnapshots, b.NamedSegments, b.NamedBases = names(b.snapshots), names(b.segments), names(b.bases)
}
