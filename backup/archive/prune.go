package archive

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/backup/objstore"
)

const (
	horizonName = "pruned.json"
	// summaryDelayMS is how long after its end an hour is summarized, so that slow uploads have arrived.
	summaryDelayMS = 5 * 60_000
	// maxPauseMS is the longest time between two segments that counts towards the retention.
	maxPauseMS = 30 * 60_000
	// maxFailedSummaries is the number of failed writes after which a call of Prune tries no further summaries.
	maxFailedSummaries = 3
)

// neverMS is the horizon of a history that is being deleted.
var neverMS = time.Date(9999, time.January, 1, 0, 0, 0, 0, time.UTC).UnixMilli()

// horizon says what has been pruned. It is stored before any file is removed, and catalogs ignore what it excludes, so a crash while
// pruning leaves no listed time that cannot be restored.
type horizon struct {
	origin
	// FromMS is the earliest time that may be restored. Bases names the bases that it needs, and Children has the shards that it
	// restores from their parents' seals instead.
	FromMS   int64    `json:"fromMs"`
	Bases    []string `json:"bases"`
	Children []uint32 `json:"children,omitempty"`
	// LogFromMS is the start of the first hour that is kept.
	LogFromMS int64 `json:"logFromMs"`
	// RetentionMS is the last retention of this history's cluster, which later histories honor.
	RetentionMS int64 `json:"retentionMs,omitempty"`
}

// keepsBase keeps every base that is newer than the one that FromMS needs, because it may have been finished after the horizon.
func (z horizon) keepsBase(name string) bool {
	ms, _ := timeOf(name)
	id := shardOfBase(name)
	return ms >= z.FromMS || slices.Contains(z.Children, id) ||
		slices.ContainsFunc(z.Bases, func(needed string) bool { return needed <= name && shardOfBase(needed) == id })
}

// hasPruned reports whether a segment or a file of a base is excluded. Its name is relative to the history.
func (z horizon) hasPruned(name string) bool {
	ms, ok := timeOf(name)
	if base, isBase := baseNameOf(path.Base(name)); isBase {
		return !z.keepsBase(base)
	}
	if path.Dir(name) == basesFolder {
		return ok && ms < z.FromMS
	}
	return ok && ms < z.LogFromMS
}

// Policy says what Prune keeps.
type Policy struct {
	NowMS int64
	// Retention must be positive.
	Retention time.Duration
	// IsVirtual means that NowMS is from a virtual clock. Its jumps are intended, and it says nothing about other histories.
	IsVirtual bool
}

// Prune removes what is not needed to restore the times within the retention, and summarizes past hours. It always keeps the newest
// restorable time. Once this history can be restored, it also removes the histories that it has succeeded, after their retention.
// Only one process should call it at a time, and the catalog is out of date afterwards.
func (c *Catalog) Prune(ctx context.Context, p Policy) error {
	err := c.applyRetention(ctx, p)
	// Without summaries, each catalog of an archive that cannot be pruned would read more segments than the last.
	return cmp.Or(err, c.summarize(ctx, p.NowMS))
}

func (c *Catalog) applyRetention(ctx context.Context, p Policy) error {
	if len(c.times) == 0 {
		return nil
	}
	retentionMS := p.Retention.Milliseconds()
	if p.IsVirtual {
		return c.prune(ctx, p.NowMS-retentionMS, retentionMS)
	}
	cutoffMS := c.cutoff(p.NowMS, retentionMS)
	if err := c.prune(ctx, cutoffMS, retentionMS); err != nil {
		return err
	}
	return c.History.removeOlderHistories(ctx, cutoffMS, retentionMS)
}

// summarize begins with the newest hour, so that outdated summaries which cannot be replaced do not keep new ones from being stored.
func (c *Catalog) summarize(ctx context.Context, nowMS int64) error {
	var errs []error
	for _, hr := range slices.Backward(c.hours) {
		// An hour with a problem is read again by each catalog, which thereby reports it.
		if hr.hasSummaryFile || len(hr.problems) > 0 || hr.startMS < c.horizon.LogFromMS || hr.startMS+hourMS+summaryDelayMS > nowMS {
			continue
		}
		if err := c.History.writeDocument(ctx, summaryName(hr.name), hr.summary); err != nil {
			if errs = append(errs, err); len(errs) == maxFailedSummaries {
				break
			}
		}
	}
	return cmp.Or(errs...)
}

// cutoff returns the beginning of the retention. Long pauses between segments do not count, so that neither a clock that has jumped
// forward nor a cluster that was stopped for a week removes the times before.
func (c *Catalog) cutoff(nowMS, retentionMS int64) int64 {
	cutoffMS, laterMS := nowMS-retentionMS, nowMS
	for _, hr := range slices.Backward(c.hours) {
		for _, file := range slices.Backward(hr.files) {
			ms, ok := timeOf(file.Name)
			if !ok || ms > laterMS {
				continue
			}
			if laterMS-ms > maxPauseMS {
				cutoffMS -= laterMS - ms
			}
			if laterMS = ms; ms <= cutoffMS {
				return cutoffMS
			}
		}
	}
	return cutoffMS
}

func (c *Catalog) prune(ctx context.Context, cutoffMS, retentionMS int64) error {
	// Keep the last restorable time up to the cutoff. If it precedes a gap that a file's return would close, the rest stays too.
	fromMS := int64(0)
	for _, i := range c.times {
		if i.FromMS <= cutoffMS {
			fromMS = min(i.ToMS, cutoffMS)
		}
	}
	z := c.horizon
	if fromMS > z.FromMS {
		plan, err := c.Plan(fromMS)
		if err != nil {
			return err
		}
		z = c.horizonFor(plan)
	}
	if z.RetentionMS != retentionMS { // a new horizon has none
		z.origin, z.RetentionMS = c.History.originOf(horizonName), retentionMS
		if err := c.History.writeDocument(ctx, horizonName, z); err != nil {
			return err
		}
	}
	c.horizon = z
	return c.removePruned(ctx)
}

// horizonFor keeps a plan's bases and control records, and every hour from the first that has entries which follow those bases.
func (c *Catalog) horizonFor(p Plan) horizon {
	z := horizon{FromMS: p.TimeMS, LogFromMS: p.ControlMS - p.ControlMS%hourMS}
	after := map[uint32]uint64{}
	for _, s := range p.Steps {
		if after[s.Shard] = s.After; s.Base != nil {
			z.Bases = append(z.Bases, s.Base.Name)
		} else {
			z.Children = append(z.Children, s.Shard)
		}
	}
	for _, hr := range c.hours {
		if slices.ContainsFunc(hr.Runs, func(r run) bool {
			index, ok := after[r.Shard]
			return r.CoveredMS >= p.TimeMS || ok && r.Last > index
		}) {
			z.LogFromMS = min(z.LogFromMS, hr.startMS)
		}
	}
	return z
}

// removePruned removes the files that the horizon excludes, including those that an interrupted call has left.
func (c *Catalog) removePruned(ctx context.Context) error {
	h := c.History
	var manifests, others []string
	for _, file := range c.baseFiles {
		switch name := path.Join(basesFolder, file.Name); {
		case !c.horizon.hasPruned(name) || c.isUploading(file):
		case strings.HasSuffix(name, baseManifest):
			manifests = append(manifests, h.path(name))
		default:
			others = append(others, h.path(name))
		}
	}
	if err := h.archive.remove(ctx, manifests); err != nil {
		return err
	}
	if err := h.archive.remove(ctx, others); err != nil {
		return err
	}
	for _, folder := range []string{summariesFolder, logFolder} {
		objects, err := h.archive.location.List(ctx, h.path(folder))
		if err != nil {
			return err
		}
		for _, object := range objects {
			name, _, _ := strings.Cut(object.Name, ".")
			if start, err := time.Parse(hourLayout, name); err == nil && start.UnixMilli() < c.horizon.LogFromMS {
				if err := h.archive.removeTree(ctx, h.path(folder), object); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// isUploading reports whether a file may belong to a base that is still being written, which can take longer than the retention.
func (c *Catalog) isUploading(file objstore.Object) bool {
	ms, _ := timeOf(file.Name)
	return isTemporary(file) && ms > c.activeMS-24*hourMS
}

func (h *History) removeOlderHistories(ctx context.Context, cutoffMS, retentionMS int64) error {
	folders, err := h.archive.location.List(ctx, "")
	if err != nil {
		return err
	}
	for _, folder := range folders {
		if !folder.IsFolder || !historyID.MatchString(folder.Name) || folder.Name >= h.ID {
			continue
		}
		older := &History{HistoryInfo{ID: folder.Name}, h.archive}
		hasExpired, err := older.hasExpired(ctx, h.StartMS, cutoffMS, retentionMS)
		if err == nil && hasExpired {
			err = older.remove(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// hasExpired reports whether a history ended when its successor began at endMS, and both their retentions have passed since. One
// that went on belongs to a cluster that may still be running, as when the successor is a rehearsal.
func (h *History) hasExpired(ctx context.Context, endMS, cutoffMS, retentionMS int64) (bool, error) {
	c := &Catalog{History: h}
	if err := c.loadHorizon(ctx); err != nil {
		return false, err
	}
	cutoffMS -= max(0, c.horizon.RetentionMS-retentionMS)
	lastMS, err := h.lastWriteMS(ctx)
	return lastMS <= endMS+lagMS && max(lastMS, endMS) < cutoffMS, err
}

// lastWriteMS returns the time of the last segment, or 0.
func (h *History) lastWriteMS(ctx context.Context) (int64, error) {
	folders, err := h.archive.location.List(ctx, h.path(logFolder))
	if err != nil {
		return 0, err
	}
	for _, folder := range slices.Backward(folders) {
		if !folder.IsFolder {
			continue
		}
		files, err := h.archive.location.List(ctx, h.path(logFolder, folder.Name))
		if err != nil {
			return 0, err
		}
		for _, file := range slices.Backward(files) {
			if ms, ok := timeOf(file.Name); ok {
				return ms, nil
			}
		}
	}
	return 0, nil
}

// remove deletes a whole history. A horizon in the far future first excludes all of it, and the two markers go last.
func (h *History) remove(ctx context.Context) error {
	if err := h.writeDocument(ctx, horizonName, horizon{origin: h.originOf(horizonName), FromMS: neverMS, LogFromMS: neverMS}); err != nil {
		return err
	}
	for _, folder := range []string{basesFolder, summariesFolder, logFolder} {
		if err := h.archive.removeTree(ctx, h.ID, objstore.Object{Name: folder, IsFolder: true}); err != nil {
			return err
		}
	}
	if err := h.archive.remove(ctx, []string{h.path(horizonName)}); err != nil {
		return err
	}
	return h.archive.removeTree(ctx, "", objstore.Object{Name: h.ID, IsFolder: true})
}

func (c *Continuous) removeTree(ctx context.Context, parent string, object objstore.Object) error {
	name := path.Join(parent, object.Name)
	if !object.IsFolder {
		return c.remove(ctx, []string{name})
	}
	children, err := c.location.List(ctx, name)
	if err != nil {
		return err
	}
	var files []string
	for _, child := range children {
		if !child.IsFolder {
			files = append(files, path.Join(name, child.Name))
		} else if err := c.removeTree(ctx, name, child); err != nil {
			return err
		}
	}
	return c.remove(ctx, files)
}

func (c *Continuous) remove(ctx context.Context, names []string) error {
	return inParallel(ctx, names, func(ctx context.Context, name string) error {
		if err := c.location.Remove(ctx, name); err != nil {
			return fmt.Errorf("remove %s: %w", name, err)
		}
		return nil
	})
}
