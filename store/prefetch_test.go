package store_test

import (
	"context"
	"testing"

	"github.com/carillon-scheduler/carillon/store"
)

// asked is a source that tells what it was asked for.
type asked struct {
	store.Source
	keys chan string
}

func (a *asked) Get(key []byte) ([]byte, bool, error) {
	a.keys <- string(key)
	return nil, false, nil
}

func TestAheadReadsWhatIsWantedAndNeverBlocks(t *testing.T) {
	source := &asked{keys: make(chan string, 1<<16)}
	a := store.NewAhead(source)
	for range 10_000 { // nobody reads yet: what is beyond the bound is left out
		a.Want(7, []byte("row"))
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- a.Run(ctx) }()
	if key := <-source.keys; key != string(store.AppendKey(nil, 7, []byte("row"))) {
		t.Errorf("read %q", key)
	}
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
