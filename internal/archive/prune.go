package archive

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/internal/objstore"
)

const (
	horizonName = "pruned.json"
	// summaryDelayMS is how long after its end an hour is summarized, so that slow uploads have arrived.
	summaryDelayMS = 5 * 60_000
)

// horizon says what has been pruned. It is stored before any file is removed, and catalogs ignore what it excludes, so a crash while
// pruning leaves no listed time that cannot be restored.
type horizon struct {
	origin
	// FromMS is the earliest time that may be restored, and Bases names the older bases that it needs.
	FromMS int64    `json:"fromMs"`
	Bases  []string `json:"bases"`
	// LogFromMS is the start of the first hour that is kept.
	LogFromMS int64 `json:"logFromMs"`
}

func (z horizon) keepsBase(name string) bool {
	ms, _ := timeOf(name)
	return ms >= z.FromMS || slices.Contains(z.Bases, name)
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

// Prune removes what is not needed to restore the times within the retention, and summarizes past hours. It always keeps the newest
// restorable time. Once this history can be restored, it also removes older histories that ended before the retention. Only one
// process should call it at a time.
func (h *History) Prune(ctx context.Context, nowMS int64, retention time.Duration) error {
	c, err := h.Catalog(ctx)
	if err != nil {
		return err
	}
	cutoffMS := nowMS - retention.Milliseconds()
	if len(c.times) > 0 {
		if err := c.prune(ctx, cutoffMS); err != nil {
			return err
		}
		if err := h.removeOlderHistories(ctx, cutoffMS); err != nil {
			return err
		}
	}
	for _, hr := range c.hours {
		// An hour with a problem is read again by each catalog, which thereby reports it.
		if !hr.hasSummaryFile && len(hr.problems) == 0 && hr.startMS >= c.horizon.LogFromMS && hr.startMS+hourMS+summaryDelayMS <= nowMS {
			if err := h.writeDocument(ctx, summaryName(hr.name), hr.summary); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *Catalog) prune(ctx context.Context, cutoffMS int64) error {
	// Keep the last restorable time up to the cutoff. If it precedes a gap that a file's return would close, the rest stays too.
	fromMS := int64(0)
	for _, i := range c.times {
		if i.FromMS <= cutoffMS {
			fromMS = min(i.ToMS, cutoffMS)
		}
	}
	if fromMS > c.horizon.FromMS {
		plan, err := c.Plan(fromMS)
		if err != nil {
			return err
		}
		c.horizon = c.horizonFor(plan)
		if err := c.History.writeDocument(ctx, horizonName, c.horizon); err != nil {
			return err
		}
	}
	return c.removePruned(ctx)
}

// horizonFor keeps a plan's bases and control records, and every hour from the first that has entries which follow those bases.
func (c *Catalog) horizonFor(p Plan) horizon {
	z := horizon{origin: c.History.originOf(horizonName), FromMS: p.TimeMS, LogFromMS: p.ControlMS - p.ControlMS%hourMS}
	after := map[uint32]uint64{}
	for _, s := range p.Steps {
		after[s.Shard] = s.After
	}
	for _, base := range c.Bases {
		// A base that was begun before the plan's time may have finished after it.
		isPlanned := slices.ContainsFunc(p.Steps, func(s Step) bool { return s.Base != nil && s.Base.Name == base.Name })
		if isPlanned || base.CoveredMS < p.TimeMS && base.ClockMS > p.TimeMS {
			z.Bases = append(z.Bases, base.Name)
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

func (h *History) removeOlderHistories(ctx context.Context, cutoffMS int64) error {
	folders, err := h.archive.location.List(ctx, "")
	if err != nil {
		return err
	}
	for _, folder := range folders {
		if !folder.IsFolder || !historyID.MatchString(folder.Name) || folder.Name >= h.ID {
			continue
		}
		older := &History{HistoryInfo{ID: folder.Name}, h.archive}
		lastMS, err := older.lastWriteMS(ctx)
		if err == nil && max(lastMS, h.StartMS) < cutoffMS {
			err = older.remove(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// lastWriteMS returns the end of the last hour that has segments, or 0.
func (h *History) lastWriteMS(ctx context.Context) (ms int64, err error) {
	folders, err := h.archive.location.List(ctx, h.path(logFolder))
	for _, folder := range folders {
		if start, err := time.Parse(hourLayout, folder.Name); err == nil {
			ms = max(ms, start.UnixMilli()+hourMS)
		}
	}
	return ms, err
}

// remove deletes a whole history. A horizon in the far future first excludes all of it, and the two markers go last.
func (h *History) remove(ctx context.Context) error {
	never := time.Date(9999, time.January, 1, 0, 0, 0, 0, time.UTC).UnixMilli()
	if err := h.writeDocument(ctx, horizonName, horizon{origin: h.originOf(horizonName), FromMS: never, LogFromMS: never}); err != nil {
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
