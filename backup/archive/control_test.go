package archive

import (
	"context"
	"errors"
	"io"
	"testing"

	"github.com/carillon-scheduler/carillon/backup/objstore"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// noteControl commits a segment a minute later, with one control record unless its name is empty.
func (m *modelCluster) noteControl(w *SegmentWriter, name string) error {
	m.nowMS += 60_000
	w.Begin(m.nowMS)
	for _, id := range m.shards.Shards() {
		must(m.t, w.AddSection(Section{Shard: id, After: m.applied[id], Last: m.applied[id], CoveredMS: m.nowMS}, nil))
	}
	if name != "" {
		must(m.t, w.AddControl(m.shards, []*carillonv1.ControlRecord{{Name: name}}))
	}
	_, err := w.Commit(m.t.Context())
	return err
}

// lostResponses is a location that stores files and then reports a failure.
type lostResponses struct{ objstore.Location }

func (l lostResponses) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	return errors.Join(l.Location.Put(ctx, name, write), errCrashed)
}

func TestControlRecordsThatRevertAreStoredAgain(t *testing.T) {
	for name, change := range map[string]func(*modelCluster){
		"another controller": func(m *modelCluster) {
			must(t, m.noteControl(m.history.NewSegmentWriter(), "changed"))
			must(t, m.noteControl(m.writer, ""))
		},
		"a lost response": func(m *modelCluster) {
			m.history.archive.location = lostResponses{m.dir}
			wantError(t, m.noteControl(m.writer, "changed"), errCrashed, "write")
			m.history.archive.location = m.dir
		},
	} {
		m := newModelCluster(t, Keys{})
		must(t, m.noteControl(m.writer, "original"))
		change(m)
		must(t, m.noteControl(m.writer, "original"))
		c, got := m.catalog(), ""
		plan, err := c.Plan(m.nowMS)
		must(t, err)
		must(t, c.ReadControl(t.Context(), plan, func(r *carillonv1.ControlRecord) error { got = r.Name; return nil }))
		if got != "original" {
			t.Errorf("after %s, the record is %q", name, got)
		}
	}
}

func TestTheControlTimeIsThatOfTheLastNote(t *testing.T) {
	for _, outageMS := range []int64{10 * 60_000, 6 * hourMS} {
		m := newModelCluster(t, Keys{})
		must(t, m.noteControl(m.writer, "same"))
		must(t, m.noteControl(m.writer, "same"))
		notedMS := m.nowMS
		m.nowMS += outageMS
		must(t, m.noteControl(m.writer, "same"))
		c := m.catalog()
		for ms, want := range map[int64]int64{m.nowMS - 1: notedMS, m.nowMS: m.nowMS} {
			plan, err := c.Plan(ms)
			must(t, err)
			if got, err := c.ControlTime(t.Context(), plan); err != nil || got != want {
				t.Errorf("the control time of %d is %d, %v; want %d", ms, got, err, want)
			}
		}
	}
}
