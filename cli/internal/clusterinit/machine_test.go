//go:build unix

package clusterinit

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/node/peer"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// machine has a node's installed files, in etc/NAME, and serves a node's two kinds of TLS with them.
type machine struct {
	t    *testing.T
	name string
	// port stays open between restarts, so that no other test can take its address.
	port     *net.TCPListener
	failover peer.Failover
	// regions is what it reports to a caller with the admin token.
	regions atomic.Pointer[carillonv1.Regions]
	stop    func()
}

// startMachines initializes prod with three nodes in eu and one in us, and installs and starts them.
func startMachines(t *testing.T) (machines []*machine) {
	t.Chdir(t.TempDir())
	args := "--region eu --standby-region us"
	for i, flag := range []string{"node", "node", "node", "standby"} {
		port, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		check(t, err)
		m := &machine{t: t, name: fmt.Sprint("n", i+1), port: port, stop: func() {}}
		t.Cleanup(func() {
			m.stop()
			check(t, port.Close())
		})
		machines = append(machines, m)
		args += fmt.Sprintf(" --%s %s=%s", flag, m.name, port.Addr())
	}
	initialize(t, args, exit.OK, "")
	check(t, os.Mkdir("etc", 0o700))
	for _, m := range machines {
		check(t, os.Rename("prod/"+m.name, m.path("")))
		m.restart()
	}
	return machines
}

func (m *machine) path(name string) string { return filepath.Join("etc", m.name, name) }

func (m *machine) read(name string) []byte {
	text, err := os.ReadFile(m.path(name))
	check(m.t, err)
	return text
}

func (m *machine) write(name, text string) {
	check(m.t, os.WriteFile(m.path(name), []byte(text), 0o600))
}

func (m *machine) install(code int, message string) string {
	m.t.Helper()
	return runLine(m.t, "install --from prod/"+m.name+" --to "+m.path(""), code, message)
}

func rollOut(machines ...*machine) {
	for _, m := range machines {
		m.install(exit.OK, "")
		m.restart()
	}
}

func (m *machine) credentials() *peer.Credentials {
	secret, err := peer.LoadSecret(m.path(secretFile))
	check(m.t, err)
	credentials, err := peer.NewCredentials(secret, m.name, m.failover, func(theirs peer.Failover, _ bool) {
		m.t.Errorf("%s has met a peer with %s", m.name, theirs)
	})
	check(m.t, err)
	if strings.Contains(string(m.read(configFile)), additionalSecretFile) {
		secret, err = peer.LoadSecret(m.path(additionalSecretFile))
		check(m.t, err)
		credentials, err = credentials.Accepting(secret)
		check(m.t, err)
	}
	return credentials
}

// callerTLS accepts client certificates from the authorities in own-ca.pem, or else in ca.pem.
func (m *machine) callerTLS() *tls.Config {
	pair, err := certs.Pair{Cert: m.read(certFile), Key: m.read(certKeyFile)}.TLS()
	check(m.t, err)
	authorities, err := os.ReadFile(m.path("own-ca.pem"))
	if err != nil {
		authorities = m.read(authorityFile)
	}
	pool, err := certs.ParsePool(authorities)
	check(m.t, err)
	return &tls.Config{
		Certificates: []tls.Certificate{pair}, ClientCAs: pool, ClientAuth: tls.VerifyClientCertIfGiven, NextProtos: []string{"h2"},
	}
}

func (m *machine) restart() {
	m.stop()
	token := strings.TrimSpace(string(m.read(tokenFile)))
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := proto.Marshal(&carillonv1.GetRegionsResponse{Regions: m.regions.Load()})
		if err != nil || r.Header.Get("Authorization") != "Bearer "+token {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		w.Header().Set("Content-Type", "application/proto")
		_, _ = w.Write(body) // the caller reports a failure
	})
	discard := slog.New(slog.DiscardHandler)
	mux, err := peer.NewMux(peer.MuxConfig{Listener: m.listen(), TLS: m.credentials(), PublicTLS: true, Logger: discard})
	check(m.t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = mux.Run(ctx) }) // a failure makes the machine unreachable
	for _, listener := range []net.Listener{mux.Cluster(), tls.NewListener(mux.Public(), m.callerTLS())} {
		server := &http.Server{Handler: handler, ErrorLog: log.New(io.Discard, "", 0)}
		running.Go(func() { _ = errors.Join(server.Serve(listener), server.Close()) }) // it ends with the mux
	}
	m.stop = func() {
		cancel()
		running.Wait()
	}
}

// listen returns a second listener for the port.
func (m *machine) listen() net.Listener {
	file, err := m.port.File()
	check(m.t, err)
	defer file.Close()
	listener, err := net.FileListener(file)
	check(m.t, err)
	return listener
}

// crash makes the machine close every connection.
func (m *machine) crash() {
	m.stop()
	listener := m.listen()
	var running sync.WaitGroup
	running.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			_ = conn.Close()
		}
	})
	m.stop = func() {
		_ = listener.Close() // a second call fails
		running.Wait()
	}
}
