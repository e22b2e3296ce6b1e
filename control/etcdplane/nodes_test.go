package etcdplane

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
)

// testTLS makes the certificates of a cluster, once for all tests.
var testTLS = sync.OnceValue(func() (files control.TLSFiles) {
	dir, err := os.MkdirTemp("", "carillon-tls")
	if err != nil {
		panic(err)
	}
	sign := func(name string, template, parent *x509.Certificate, parentKey *ecdsa.PrivateKey) (string, string, *x509.Certificate, *ecdsa.PrivateKey) {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			panic(err)
		}
		if parent == nil {
			parent, parentKey = template, key
		}
		der, err := x509.CreateCertificate(rand.Reader, template, parent, &key.PublicKey, parentKey)
		if err != nil {
			panic(err)
		}
		keyDER, err := x509.MarshalECPrivateKey(key)
		if err != nil {
			panic(err)
		}
		cert, keyFile := filepath.Join(dir, name+".crt"), filepath.Join(dir, name+".key")
		if err := errors.Join(
			os.WriteFile(cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600),
			os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: keyDER}), 0o600),
		); err != nil {
			panic(err)
		}
		signed, err := x509.ParseCertificate(der)
		if err != nil {
			panic(err)
		}
		return cert, keyFile, signed, key
	}
	template := func(serial int64) *x509.Certificate {
		return &x509.Certificate{
			SerialNumber: big.NewInt(serial), Subject: pkix.Name{CommonName: "test"},
			NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), BasicConstraintsValid: true,
		}
	}
	ca := template(1)
	ca.IsCA, ca.KeyUsage = true, x509.KeyUsageCertSign
	caFile, _, caCert, caKey := sign("ca", ca, nil, nil)
	leaf := template(2)
	leaf.DNSNames, leaf.KeyUsage = []string{peerServerName}, x509.KeyUsageDigitalSignature
	leaf.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	files.CA = caFile
	files.Cert, files.Key, _, _ = sign("node", leaf, caCert, caKey)
	return files
})

// node is one process of a cluster under test: its directory, its address, and while it runs its server.
type node struct {
	t                *testing.T
	name, store, dir string
	addr             string
	quota            int64
	server           *Server
	web              *http.Server
	served           chan struct{}
}

func newNode(t *testing.T, name, store string) *node {
	t.Helper()
	testtier.Slow(t)
	n := &node{t: t, name: name, store: store, dir: t.TempDir(), addr: testserver.Addr(t)}
	t.Cleanup(n.halt)
	return n
}

func (n *node) url() string { return "https://" + n.addr }

func (n *node) joiner() control.Joiner {
	return control.Joiner{Name: n.name, StoreUUID: n.store, PeerURL: n.url()}
}

func (n *node) config(initialCluster string) ServerConfig {
	return ServerConfig{
		Dir: n.dir, Name: control.MemberName(n.name, n.store), Token: "cluster-1", PeerURL: n.url(), TLS: testTLS(),
		InitialCluster: initialCluster, QuotaBytes: n.quota, Logger: slog.New(slog.DiscardHandler),
	}
}

// open starts the server and serves its peers, without waiting for it.
func (n *node) open(initialCluster string) {
	n.t.Helper()
	server, err := OpenServer(n.t.Context(), n.config(initialCluster))
	must(n.t, err)
	n.server = server
	n.serve(server.PeerHandler())
}

// serve answers peers at the node's address until it stops.
func (n *node) serve(handler http.Handler) {
	n.t.Helper()
	tlsConfig, err := tlsInfo(testTLS()).ServerConfig()
	must(n.t, err)
	listener, err := net.Listen("tcp", n.addr)
	must(n.t, err)
	n.web = &http.Server{Handler: handler, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug)}
	n.served = make(chan struct{})
	go func(web *http.Server, served chan struct{}) {
		defer close(served)
		_ = web.Serve(tls.NewListener(listener, tlsConfig))
	}(n.web, n.served)
}

func (n *node) start(initialCluster string) {
	n.t.Helper()
	n.open(initialCluster)
	must(n.t, n.server.Ready(n.t.Context()))
}

func (n *node) stop() {
	if n.server != nil {
		n.server.Close()
	}
	if n.web != nil {
		_ = n.web.Close()
		<-n.served
	}
	n.server, n.web = nil, nil
}

// halt is stop without the transfer of leadership, which waits for a long timeout if the other members are stopping too.
func (n *node) halt() {
	if n.server != nil {
		n.server.etcd.Server.HardStop()
	}
	n.stop()
}

// join requests admission from by until it succeeds, and starts n with it.
func (n *node) join(by *node) {
	n.t.Helper()
	n.start(n.admitted(by).InitialCluster)
}

// retried calls again after errors that say so, as a node does, for a minute at most.
func retried(t *testing.T, call func() error) {
	t.Helper()
	var err error
	testwait.Within(time.Minute).Poll(func() bool {
		err = call()
		return !errors.Is(err, control.ErrBusy) && !errors.Is(err, control.ErrUnavailable)
	})
	must(t, err)
}

func (n *node) admitted(by *node) (admission control.Admission) {
	n.t.Helper()
	retried(n.t, func() (err error) {
		admission, err = by.server.Admit(n.t.Context(), n.joiner())
		return err
	})
	return admission
}

// do has an operation done, also while the members elect a leader.
func (n *node) do(op clientv3.Op) (response clientv3.OpResponse) {
	n.t.Helper()
	retried(n.t, func() (err error) {
		ctx, cancel := context.WithTimeout(n.t.Context(), 2*time.Second)
		defer cancel()
		if response, err = n.server.Client().Do(ctx, op); err != nil {
			return control.Unavailable(err)
		}
		return nil
	})
	return response
}

func (n *node) put(key, value string) {
	n.t.Helper()
	n.do(clientv3.OpPut(key, value))
}

func (n *node) get(key string) string {
	n.t.Helper()
	if found := n.do(clientv3.OpGet(key)).Get().Kvs; len(found) > 0 {
		return string(found[0].Value)
	}
	return ""
}

func becomeVoters(t *testing.T, nodes ...*node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, n := range nodes {
		must(t, n.server.AwaitVote(ctx, always, noSuccessor))
	}
}

func voters(t *testing.T, n *node) (names []string) {
	t.Helper()
	var members []control.Member
	retried(t, func() (err error) {
		members, err = n.server.Members(t.Context())
		return err
	})
	for _, m := range members {
		if !m.Learner {
			names = append(names, m.Name)
		}
	}
	slices.Sort(names)
	return names
}

// formCluster starts the nodes as the voters of one cluster.
func formCluster(t *testing.T, nodes ...*node) {
	t.Helper()
	nodes[0].start("")
	for _, n := range nodes[1:] {
		n.join(nodes[0])
	}
	becomeVoters(t, nodes...)
}

func always() bool { return true }

func noSuccessor([]control.Member) bool { return false }
