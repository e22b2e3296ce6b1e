package launch

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
)

// This file reserves loopback TCP ports for servers whose address must be known before they start, or must stay the same across restarts.
// Tests and benchmarks use it. Any other server should listen on port 0.
//
// Ports are below the ephemeral range, so an outgoing connection cannot take the port of a server that is down. A port is reserved by
// holding the UDP port with the same number until the process exits. That keeps out every other user of these functions, in any process,
// and leaves the TCP port free. All functions are safe for concurrent use.

// Ephemeral ports start at 32768 on Linux, and at 49152 on macOS and Windows.
const lowestPort, portCount = 15_000, 17_000

// reservations keeps the UDP sockets reachable, because the garbage collector would close them.
var reservations struct {
	sync.Mutex
	sockets []io.Closer
}

// FreeAddr reserves one port and returns its address, such as "127.0.0.1:20417".
func FreeAddr() (string, error) {
	port, err := FreePorts(1)
	if err != nil {
		return "", err
	}
	return loopback(port), nil
}

// FreePorts reserves n consecutive ports and returns the first.
func FreePorts(n int) (first int, err error) {
	if n < 1 || n > portCount {
		return 0, fmt.Errorf("reserve %d ports: the number must be between 1 and %d", n, portCount)
	}
	for range 1000 {
		first = lowestPort + rand.IntN(portCount-n+1)
		if err = reserve(first, n); err == nil {
			return first, nil
		}
	}
	return 0, fmt.Errorf("find a free port: %w", err)
}

// reserve reserves all n ports starting at first, or none of them.
func reserve(first, n int) (err error) {
	var sockets []io.Closer
	defer func() {
		if err != nil {
			for _, socket := range sockets {
				_ = socket.Close()
			}
		}
	}()
	for port := first; port < first+n; port++ {
		socket, err := net.ListenPacket("udp", loopback(port))
		if err != nil {
			return err
		}
		sockets = append(sockets, socket)
		if err := checkUnused(port); err != nil {
			return err
		}
	}
	reservations.Lock()
	defer reservations.Unlock()
	reservations.sockets = append(reservations.sockets, sockets...)
	return nil
}

// checkUnused returns an error if a server cannot listen on the TCP port.
func checkUnused(port int) error {
	listener, err := net.Listen("tcp", loopback(port))
	if err != nil {
		return err
	}
	err = listener.Close()
	// A child process that is being started holds a copy of the listener until it calls exec, so wait for that.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return err
}

func loopback(port int) string { return fmt.Sprint("127.0.0.1:", port) }
