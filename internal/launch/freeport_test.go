package launch

import (
	"net"
	"runtime"
	"testing"
)

func TestReservedPortsCanBeListenedOnButNotReservedAgain(t *testing.T) {
	first, err := FreePorts(3)
	if err != nil {
		t.Fatal(err)
	}
	runtime.GC()
	for port := first; port < first+3; port++ {
		if err := checkUnused(port); err != nil {
			t.Error(err)
		}
		if reserve(port, 1) == nil {
			t.Errorf("port %d was reserved twice", port)
		}
	}
}

func TestAPortInUseIsNotReserved(t *testing.T) {
	listener, err := net.Listen("tcp", loopback(0))
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if reserve(listener.Addr().(*net.TCPAddr).Port, 1) == nil {
		t.Error("a port with a listener was reserved")
	}
}

func TestImpossibleRangesAreRejected(t *testing.T) {
	for _, n := range []int{0, portCount + 1} {
		if _, err := FreePorts(n); err == nil {
			t.Errorf("Range(%d) succeeded", n)
		}
	}
}
