//go:build linux

package main

import (
	"bytes"
	"context"
	"net"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/carillon-scheduler/carillon/internal/launch"
)

// startDelayingProxy returns the address of a proxy to target that adds a round trip. The returned function stops it.
func startDelayingProxy(target string, roundTrip time.Duration) (address string, stop func(), err error) {
	listener, err := net.Listen("tcp", launch.AnyPort)
	if err != nil {
		return "", nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for {
			caller, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() { join(ctx, caller, target, roundTrip/2) })
		}
	})
	return listener.Addr().String(), func() {
		cancel()
		_ = listener.Close()
		running.Wait()
	}, nil
}

// join carries data both ways until either side closes its connection or ctx ends.
func join(ctx context.Context, caller net.Conn, target string, delay time.Duration) {
	defer caller.Close()
	server, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	defer server.Close()
	defer context.AfterFunc(ctx, func() { _ = caller.Close() })()
	var directions sync.WaitGroup
	directions.Go(func() { carry(server, caller, delay) })
	directions.Go(func() { carry(caller, server, delay) })
	directions.Wait()
}

// carry copies src to dst with a delay, and then closes dst. It keeps reading meanwhile, so the delay does not limit the throughput.
func carry(dst, src net.Conn, delay time.Duration) {
	type packet struct {
		data []byte
		due  time.Time
	}
	inFlight := make(chan packet, 256)
	go func() {
		defer close(inFlight)
		buffer := make([]byte, 64<<10)
		for {
			n, err := src.Read(buffer)
			if err != nil {
				return
			}
			inFlight <- packet{bytes.Clone(buffer[:n]), time.Now().Add(delay)}
		}
	}()
	defer dst.Close()
	for p := range inFlight {
		// time.Sleep can be a millisecond late, which is much of the delay.
		for left := time.Until(p.due); left > 0; left = time.Until(p.due) {
			_ = unix.Nanosleep(new(unix.NsecToTimespec(int64(left))), nil)
		}
		if _, err := dst.Write(p.data); err != nil {
			_ = src.Close()
		}
	}
}
