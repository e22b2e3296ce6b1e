package route

import (
	"context"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
)

// network connects HTTP servers in memory, by address, so that tests can run on synctest's clock.
type network map[string]*testnet.Listener

func addressOf(store string) string { return store + ":7070" }

// serve runs a store's server until the test ends. Call it before the first dial.
func (n network) serve(t *testing.T, store string, server *http.Server) {
	listener := testnet.Listen()
	n[addressOf(store)] = listener
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() {
		_ = server.Close()
		// net/http sleeps before it closes a connection with an unread body, and a bubble's clock stops when its test ends.
		time.Sleep(time.Second)
	})
	synctest.Wait()
}

func (n network) dial(ctx context.Context, _, address string) (net.Conn, error) {
	return n[address].DialContext(ctx)
}
