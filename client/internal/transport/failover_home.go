package transport

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Directory finds the client's own address for a node that a response has named.
type Directory struct {
	prober  Prober
	refresh search

	mu sync.Mutex
	// names holds the name of the node at each endpoint, or "" if it is unknown.
	names []string
}

// NewDirectory returns a Directory that queries the nodes with spawn.
func NewDirectory(p Prober, spawn func(func(context.Context))) *Directory {
	return &Directory{prober: p, refresh: search{spawn: spawn}, names: make([]string, len(p.Endpoints.URLs))}
}

// find returns the endpoint of a node. If that is unknown, it asks all endpoints for their names in the background.
func (d *Directory) find(name string) (index uint32, ok bool) {
	if name == "" {
		return 0, false
	}
	d.mu.Lock()
	at := slices.Index(d.names, name)
	d.mu.Unlock()
	if at < 0 && len(d.names) > 1 {
		d.refresh.start(d.queryAll)
	}
	return uint32(at), at >= 0 && !d.prober.Endpoints.avoids(uint32(at), time.Now())
}

func (d *Directory) queryAll(ctx context.Context) {
	var queries sync.WaitGroup
	for i := range uint32(len(d.names)) {
		queries.Go(func() { d.set(i, d.prober.Role(ctx, i).Home) })
	}
	queries.Wait()
}

func (d *Directory) set(index uint32, name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.names[index] = name
}

// Forget keeps workers from an endpoint that has failed, until it has given its name again.
func (d *Directory) Forget(index uint32) { d.set(index, "") }

// Follow moves the worker that ctx belongs to, to the home that a response has named. If that is out of reach, the worker stays at the
// node that named it, which is the one that knows how long it has been there.
func (d *Directory) Follow(ctx context.Context, name string) {
	if _, ok := d.find(name); ok || name == "" {
		SetHome(ctx, name)
	}
}

// Route returns the endpoint of the home in ctx, if there is one and it is usable, and otherwise the endpoint in use.
func (d *Directory) Route(ctx context.Context) uint32 {
	if index, ok := d.find(homeIn(ctx)); ok {
		return index
	}
	return d.prober.Endpoints.Current()
}

// home holds the name of the node that served a worker's last claim.
type home struct{ name atomic.Value }

type homeKey struct{}

// NewHome returns a function that marks a context as that of one worker's claims or completions.
func NewHome() (with func(context.Context) context.Context) {
	h := new(home)
	return func(ctx context.Context) context.Context { return context.WithValue(ctx, homeKey{}, h) }
}

// SetHome changes the home of the worker that ctx belongs to, if any. An empty name means none.
func SetHome(ctx context.Context, name string) {
	if h, ok := ctx.Value(homeKey{}).(*home); ok {
		h.name.Store(name)
	}
}

func homeIn(ctx context.Context) (name string) {
	if h, ok := ctx.Value(homeKey{}).(*home); ok {
		name, _ = h.name.Load().(string)
	}
	return name
}
