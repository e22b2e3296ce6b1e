package archive

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/backup/objstore"
)

const hourMS = int64(time.Hour / time.Millisecond)

// Catalog is what a history held when it was listed. Listing needs no key, and reads no rows or entries.
type Catalog struct {
	History *History
	// Bases is ordered by time, and Problems by name.
	Bases    []Base
	Problems []Problem

	horizon horizon
	hours   []*hour
	// baseFiles lists basesFolder, including the files of unfinished bases.
	baseFiles []objstore.Object
	coverage
}

// Catalog lists the history. It uses the stored summaries of past hours, so it may overlook a segment that was altered in place.
func (h *History) Catalog(ctx context.Context) (*Catalog, error) { return h.catalog(ctx, false) }

// Check is Catalog, but it also reads every file to its end and compares its checksum. It copies the bytes to progress, which is
// not called concurrently.
func (h *History) Check(ctx context.Context, progress io.Writer) (*Catalog, error) {
	c, err := h.catalog(ctx, true)
	if err != nil {
		return nil, err
	}
	for _, base := range c.Bases {
		if err := c.note(base.File.Name, checkFile(ctx, h.archive.location, base.File, progress)); err != nil {
			return nil, err
		}
	}
	for _, hr := range c.hours {
		if err := c.checkSegments(ctx, hr, progress); err != nil {
			return nil, err
		}
	}
	return c, c.settleProblems(ctx)
}

func (c *Catalog) checkSegments(ctx context.Context, hr *hour, progress io.Writer) error {
	var mu sync.Mutex
	return inParallel(ctx, hr.files, func(ctx context.Context, file objstore.Object) error {
		name := path.Join(logFolder, hr.name, file.Name)
		index, err := c.History.readListedIndex(ctx, name, file)
		mu.Lock() // reading one segment at a time bounds the memory
		defer mu.Unlock()
		if err == nil {
			err = c.History.checkParts(ctx, index, progress)
		}
		return c.note(c.History.path(name), err)
	})
}

func (h *History) checkParts(ctx context.Context, index *segmentIndex, progress io.Writer) error {
	parts := []extent{cmp.Or(index.Control, &controlNote{}).Data}
	for _, s := range index.Sections {
		parts = append(parts, s.Data)
	}
	for _, part := range slices.DeleteFunc(parts, func(e extent) bool { return e == extent{} }) {
		stored, err := h.readPart(ctx, index.name, index.dataStart, part)
		if err == nil {
			_, err = progress.Write(stored)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (h *History) catalog(ctx context.Context, thorough bool) (*Catalog, error) {
	c := &Catalog{History: h}
	if err := c.loadBases(ctx); err != nil {
		return nil, err
	}
	if err := c.loadHours(ctx, c.horizon.LogFromMS, thorough); err != nil {
		return nil, err
	}
	if err := c.findStrays(ctx); err != nil {
		return nil, err
	}
	if err := c.findMissing(ctx); err != nil {
		return nil, err
	}
	if err := c.findMissingHours(ctx); err != nil {
		return nil, err
	}
	if err := c.settleProblems(ctx); err != nil {
		return nil, err
	}
	c.cover()
	return c, nil
}

// note records the problem that an error reveals, and returns any other error.
func (c *Catalog) note(name string, err error) error {
	problem, ok := problemOf(name, err)
	if !ok {
		return err
	}
	c.Problems = append(c.Problems, problem)
	return nil
}

func (c *Catalog) loadHorizon(ctx context.Context) error {
	var stored horizon
	err := c.History.readDocument(ctx, horizonName, &stored)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err == nil {
		c.horizon = stored
	}
	return c.note(c.History.path(horizonName), err)
}

func (c *Catalog) loadBases(ctx context.Context) (err error) {
	h := c.History
	if err := c.loadHorizon(ctx); err != nil {
		return err
	}
	if c.baseFiles, err = h.archive.location.List(ctx, h.path(basesFolder)); err != nil {
		return err
	}
	var names []string
	sizes := map[string]int64{}
	for _, file := range c.baseFiles {
		sizes[h.path(basesFolder, file.Name)] = file.Size
		switch name, ok := baseNameOf(file.Name); {
		case isTemporary(file):
		case !ok || file.IsFolder:
			c.Problems = append(c.Problems, unknownObject(h.path(basesFolder, file.Name)))
		case strings.HasSuffix(file.Name, baseManifest) && c.horizon.keepsBase(name):
			names = append(names, name)
		}
	}
	var mu sync.Mutex
	err = inParallel(ctx, names, func(ctx context.Context, name string) error {
		object := h.path(manifestOf(name))
		base, err := h.readManifest(ctx, name)
		if size, ok := sizes[base.File.Name]; err == nil && (!ok || size != base.File.Size) {
			object, err = base.File.Name, checkFile(ctx, h.archive.location, base.File, io.Discard)
		}
		mu.Lock()
		defer mu.Unlock()
		if err == nil {
			c.Bases = append(c.Bases, base)
		}
		return c.note(object, err)
	})
	slices.SortFunc(c.Bases, func(a, b Base) int { return strings.Compare(a.Name, b.Name) })
	return err
}

// loadHours reads the hours that end after sinceMS.
func (c *Catalog) loadHours(ctx context.Context, sinceMS int64, thorough bool) error {
	h := c.History
	folders, err := h.archive.location.List(ctx, h.path(logFolder))
	if err != nil {
		return err
	}
	for _, folder := range folders {
		start, err := time.Parse(hourLayout, folder.Name)
		if err != nil || !folder.IsFolder {
			c.Problems = append(c.Problems, unknownObject(h.path(logFolder, folder.Name)))
		} else if start.UnixMilli()+hourMS > sinceMS {
			c.hours = append(c.hours, &hour{name: folder.Name, startMS: start.UnixMilli()})
		}
	}
	for batch := range slices.Chunk(c.hours, 4) { // each may read concurrentReads indexes at once
		if err := inParallel(ctx, batch, func(ctx context.Context, hr *hour) error { return h.loadHour(ctx, hr, thorough) }); err != nil {
			return err
		}
	}
	for _, hr := range c.hours {
		c.Problems = append(c.Problems, hr.problems...)
	}
	return nil
}

// findStrays reports the unknown files in the history's own folder and among its summaries.
func (c *Catalog) findStrays(ctx context.Context) error {
	for folder, isKnown := range map[string]func(string) bool{
		"": func(name string) bool {
			return slices.Contains([]string{historyMarker, horizonName, basesFolder, logFolder, summariesFolder}, name)
		},
		summariesFolder: func(name string) bool {
			_, err := time.Parse(hourLayout+".json", name)
			return err == nil
		},
	} {
		objects, err := c.History.archive.location.List(ctx, c.History.path(folder))
		if err != nil {
			return err
		}
		for _, object := range objects {
			if !isKnown(object.Name) && !isTemporary(object) {
				c.Problems = append(c.Problems, unknownObject(c.History.path(folder, object.Name)))
			}
		}
	}
	return nil
}

// findMissingHours reports the hours that have a summary but no segments. No other file names the last hours of a history.
func (c *Catalog) findMissingHours(ctx context.Context) error {
	h := c.History
	summaries, err := h.archive.location.List(ctx, h.path(summariesFolder))
	if err != nil {
		return err
	}
	for _, file := range summaries {
		start, err := time.Parse(hourLayout+".json", file.Name)
		ms := start.UnixMilli()
		if err != nil || slices.ContainsFunc(c.hours, func(hr *hour) bool { return hr.startMS == ms && len(hr.files) > 0 }) {
			continue
		}
		// It may have been written or pruned during the listing.
		folder := h.path(logFolder, hourOf(ms))
		segments, err := h.archive.location.List(ctx, folder)
		if err := cmp.Or(err, c.loadHorizon(ctx)); err != nil {
			return err
		}
		var stored summary
		if len(segments) == 0 && ms >= c.horizon.LogFromMS && h.readDocument(ctx, summaryName(hourOf(ms)), &stored) == nil && len(stored.Runs) > 0 {
			c.Problems = append(c.Problems, missingObject(folder))
		}
	}
	return nil
}

// findMissing reports the files that others name but that were not listed.
func (c *Catalog) findMissing(ctx context.Context) error {
	hours := map[string]*hour{}
	for _, hr := range c.hours {
		hours[path.Join(logFolder, hr.name)] = hr
	}
	var absent []string
	bases := slices.Clone(c.horizon.Bases)
	for _, hr := range c.hours {
		bases = append(bases, hr.NamedBases...)
		for _, name := range slices.Concat(hr.NamedSegments, hr.NamedSnapshots) {
			if own := hours[path.Dir(name)]; own == nil || !own.has(name) {
				absent = append(absent, name)
			}
		}
	}
	isListed := map[string]bool{}
	for _, file := range c.baseFiles {
		isListed[file.Name] = true
	}
	for _, name := range bases {
		if !isListed[name+baseManifest] {
			absent = append(absent, manifestOf(name))
		}
	}
	slices.Sort(absent)
	for _, name := range slices.Compact(absent) {
		if c.horizon.hasPruned(name) || !fs.ValidPath(name) {
			continue
		}
		_, err := c.History.readRange(ctx, name, 0, 1) // it may have been written during the listing
		if err := c.note(c.History.path(name), err); err != nil {
			return err
		}
	}
	return nil
}

// settleProblems sorts the problems, and drops repeated ones and the files that were pruned meanwhile.
func (c *Catalog) settleProblems(ctx context.Context) error {
	if err := c.loadHorizon(ctx); err != nil {
		return err
	}
	c.Problems = slices.DeleteFunc(c.Problems, func(p Problem) bool {
		return p.Kind == Missing && c.horizon.hasPruned(strings.TrimPrefix(p.Object, c.History.ID+"/"))
	})
	slices.SortStableFunc(c.Problems, func(a, b Problem) int { return strings.Compare(a.Object, b.Object) })
	c.Problems = slices.CompactFunc(c.Problems, func(a, b Problem) bool { return a.Object == b.Object })
	return nil
}

// Usage returns the number of segments, and the size of the segments and bases.
func (c *Catalog) Usage() (segments int, bytes int64) {
	for _, hr := range c.hours {
		segments += len(hr.files)
		for _, file := range hr.files {
			bytes += file.Size
		}
	}
	for _, file := range c.baseFiles {
		bytes += file.Size
	}
	return segments, bytes
}

// Position is how far a shard can be restored from its newest base.
type Position struct {
	Base Base
	// Index is that of the last entry that follows the base without a hole, and CoveredMS is the time that it covers.
	Index     uint64
	CoveredMS int64
	// Checksum is that of the entry, or 0 if it is unknown. IsSealed is true if the entry is the shard's seal.
	Checksum uint32
	IsSealed bool
}

// Positions returns the positions of those shards that have a base. It lists only the hours since the oldest of these bases.
func (h *History) Positions(ctx context.Context, shards []uint32) (map[uint32]Position, error) {
	c := &Catalog{History: h}
	if err := c.loadBases(ctx); err != nil {
		return nil, err
	}
	positions := map[uint32]Position{}
	for _, base := range c.Bases {
		if slices.Contains(shards, base.Shard) {
			positions[base.Shard] = Position{Base: base}
		}
	}
	if len(positions) == 0 {
		return positions, nil
	}
	sinceMS := c.Bases[len(c.Bases)-1].CoveredMS
	for _, p := range positions {
		sinceMS = min(sinceMS, p.Base.CoveredMS)
	}
	if err := c.loadHours(ctx, sinceMS-hourMS, false); err != nil { // a segment is named after the time before it was filled
		return nil, err
	}
	c.joinRuns()
	for id, p := range positions {
		step := c.stepFrom(&p.Base)
		p.Index, p.CoveredMS, p.IsSealed = step.Through, step.ToMS, step.Seal != nil
		if p.Index == p.Base.Index {
			p.Checksum = p.Base.Checksum
		}
		for _, r := range c.runs[id] {
			if r.ShardHistory == step.ShardHistory && r.Last == p.Index {
				p.Checksum = cmp.Or(p.Checksum, r.Checksum)
			}
		}
		positions[id] = p
	}
	return positions, nil
}
