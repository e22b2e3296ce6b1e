package shard

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
)

// endingViewer ends each view with err, as a view does whose reader has failed.
type endingViewer struct{ err error }

func (v endingViewer) View(_ context.Context, _ uint32, _ bool, fn func(rows.Reader) error) error {
	return errors.Join(fn(nil), v.err)
}

func TestAnUndecodableRowIsAnErrorThatNamesTheShardButNotTheKey(t *testing.T) {
	row := keys.CorruptRow{Key: []byte("secret")}
	for _, fail := range []func() error{func() error { return row }, func() error { panic(row) }} {
		_, err := Gather(t.Context(), []uint32{6, 7}, 2, Reading(endingViewer{}, false, func(id uint32, _ rows.Reader) (int, error) {
			if id == 7 {
				return 0, fail()
			}
			return 1, nil
		}))
		if !errors.As(err, new(*CorruptError)) || !strings.Contains(err.Error(), "shard 7") || strings.Contains(err.Error(), "secret") {
			t.Errorf("got %v", err)
		}
	}
}

func TestWhatAFailedViewFoundIsDiscarded(t *testing.T) {
	notFound := errors.New("not found")
	got, err := Read(t.Context(), endingViewer{errDown}, 1, false, func(rows.Reader) (int, error) { return 1, notFound })
	if got != 0 || !errors.Is(err, errDown) || errors.Is(err, notFound) {
		t.Errorf("got %d, %v", got, err)
	}
}
