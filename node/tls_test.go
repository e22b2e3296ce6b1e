package node

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
	"github.com/carillon-scheduler/carillon/node/peer"
	"github.com/carillon-scheduler/carillon/node/testnode"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// tlsNode is a node with a certificate for callers, which a test can restart.
type tlsNode struct {
	cfg Config
	// caller verifies the node's certificate.
	caller *tls.Config
	addr   string
	*testnode.Node[*Running]
}

func newTLSNode(t *testing.T, authority certs.Directory) *tlsNode {
	t.Helper()
	issued, err := authority.IssueServer(time.Hour, "127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	text, readErr := certs.ReadFile(issued.CAFile)
	pool, err := certs.ParsePool(text)
	if err := errors.Join(readErr, err); err != nil {
		t.Fatal(err)
	}
	cfg := DefaultConfig()
	cfg.DataDir, cfg.Listen, cfg.Shards, cfg.CacheBytes, cfg.MemTableBytes = t.TempDir(), "127.0.0.1:0", 2, 8<<20, 4<<20
	cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError}))
	cfg.Security = Security{TLSCertFile: issued.CertFile, TLSKeyFile: issued.KeyFile, TLSClientCAFile: issued.CAFile}
	return &tlsNode{cfg: cfg, caller: &tls.Config{RootCAs: pool}}
}

func (n *tlsNode) start(t *testing.T) { n.Node = launchNode(t, n.cfg) }

func (n *tlsNode) awaitReady() { n.addr = n.AwaitReady().Address }

func (n *tlsNode) client(http2 bool) *http.Client {
	transport := &http.Transport{TLSClientConfig: n.caller.Clone(), Protocols: new(http.Protocols), DisableKeepAlives: true}
	transport.Protocols.SetHTTP1(!http2)
	transport.Protocols.SetHTTP2(http2)
	return &http.Client{Transport: transport}
}

// get returns the status and body of a response.
func (n *tlsNode) get(t *testing.T, client *http.Client, url string) string {
	t.Helper()
	res, err := client.Get(url)
	if err != nil {
		return err.Error()
	}
	defer res.Body.Close()
	var body bytes.Buffer
	if _, err := body.ReadFrom(res.Body); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint(res.StatusCode, " ", &body)
}

func (n *tlsNode) checkEveryProtocol(t *testing.T) {
	t.Helper()
	for _, c := range []struct {
		name     string
		http2    bool
		protocol connecthttp.Option
	}{
		{"Connect", false, connecthttp.WithProtoJSON()}, {"Connect", true, connecthttp.WithProtoJSON()},
		{"gRPC-web", false, connecthttp.WithGRPCWeb()}, {"gRPC-web", true, connecthttp.WithGRPCWeb()}, {"gRPC", true, connecthttp.WithGRPC()},
	} {
		jobs := carillonv1connect.NewJobServiceClient(testnet.RPCClient(n.client(c.http2), "https://"+n.addr, c.protocol))
		if _, err := jobs.ListJobs(t.Context(), &carillonv1.ListJobsRequest{}); err != nil {
			t.Errorf("%s, HTTP/2 %t: %v", c.name, c.http2, err)
		}
		jobs = carillonv1connect.NewJobServiceClient(testnet.RPCClient(n.client(false), "http://"+n.addr, c.protocol))
		_, err := jobs.ListJobs(t.Context(), &carillonv1.ListJobsRequest{})
		if connect.CodeOf(err) != connect.CodePermissionDenied {
			t.Errorf("%s without TLS: %v", c.name, err)
		}
	}
	for _, http2 := range []bool{false, true} {
		if got := n.get(t, n.client(http2), "https://"+n.addr+"/v1/jobs"); !strings.HasPrefix(got, "200 ") {
			t.Errorf("REST, HTTP/2 %t: %s", http2, got)
		}
	}
}

func TestSingleNodeServesEveryProtocolOverTLS(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	n := newTLSNode(t, certs.Directory(t.TempDir()))
	n.start(t)
	n.awaitReady()
	n.checkEveryProtocol(t)
	if got := n.get(t, n.client(false), "https://"+n.addr+"/metrics"); !strings.Contains(got, "\ncarillon_tls_certificate_expiry_timestamp_seconds ") {
		t.Errorf("the metrics lack the certificate's expiry: %.200s", got)
	}
	if err := os.WriteFile(n.cfg.Security.TLSKeyFile, []byte("-----BEGIN"), 0o600); err != nil {
		t.Fatal(err)
	}
	testwait.Within(time.Minute).Until(t, "the damaged key raises an alarm", func() bool {
		return strings.Contains(n.get(t, n.client(false), "https://"+n.addr+"/v1/cluster"), `"tls-certificate"`)
	})
}

func TestUnusableTLSFilesFailTheStartBeforeAnythingIsOpened(t *testing.T) {
	for flag, damage := range map[string]func(*Security){
		"tls-cert: ":      func(s *Security) { s.TLSCertFile = s.TLSClientCAFile },
		"tls-key: ":       func(s *Security) { s.TLSKeyFile += ".missing" },
		"tls-client-ca: ": func(s *Security) { s.TLSClientCAFile = s.TLSKeyFile },
	} {
		cfg := newTLSNode(t, certs.Directory(t.TempDir())).cfg
		damage(&cfg.Security)
		if err := Run(t.Context(), cfg); err == nil || !strings.HasPrefix(err.Error(), flag) {
			t.Errorf("got %v, want an error that starts with %q", err, flag)
		}
		if files, _ := os.ReadDir(cfg.DataDir); len(files) > 0 {
			t.Errorf("%sthe data directory has %v", flag, files)
		}
	}
}

// newTLSCluster configures three nodes with etcd members and a fourth, which reaches etcd as a client.
func newTLSCluster(t *testing.T, secretFile string) (nodes []*tlsNode) {
	authority := certs.Directory(t.TempDir())
	var peers []Peer
	for i := range 4 {
		addr := testserver.Addr(t)
		n := newTLSNode(t, authority)
		n.cfg.Name, n.cfg.Listen, n.cfg.ClusterSecretFile = fmt.Sprint("n", i+1), addr, secretFile
		nodes, peers = append(nodes, n), append(peers, Peer{Name: n.cfg.Name, Addr: n.cfg.Listen})
	}
	for _, n := range nodes[:3] {
		n.cfg.Peers = peers[:3]
	}
	nodes[3].cfg.Join = []string{peers[0].Addr}
	return nodes
}

// write stores a queue's settings, which needs etcd and the shards, and retries while leaders change.
func (n *tlsNode) write(t *testing.T, queue string) {
	t.Helper()
	var status int
	testwait.Within(time.Minute).Poll(func() bool {
		res, err := n.client(false).Post("https://"+n.addr+"/v1/queues", "application/json", strings.NewReader(`{"name":"`+queue+`"}`))
		noError(t, err)
		_ = res.Body.Close()
		status = res.StatusCode
		return status < 500
	})
	if status >= 300 && status != http.StatusConflict {
		t.Fatalf("%s cannot create %s: status %d", n.cfg.Name, queue, status)
	}
}

// acceptsSecret reports whether the node serves etcd's peer protocol to a holder of the secret.
func (n *tlsNode) acceptsSecret(t *testing.T, secretFile string) bool {
	t.Helper()
	secret, loadErr := peer.LoadSecret(secretFile)
	credentials, err := peer.NewCredentials(secret, "test", peer.Failover{}, func(peer.Failover, bool) {})
	if err := errors.Join(loadErr, err); err != nil {
		t.Fatal(err)
	}
	client := credentials.HTTPClient()
	defer client.CloseIdleConnections()
	client.Transport.(*http.Transport).TLSClientConfig.InsecureSkipVerify = true // it is the node that must refuse
	return strings.HasPrefix(n.get(t, client, "https://"+n.addr+"/members"), "200 ")
}

func TestClusterWithTLSRotatesItsSecretWithoutDowntime(t *testing.T) {
	testtier.Slow(t)
	oldSecret, newSecret := filepath.Join(t.TempDir(), "old"), filepath.Join(t.TempDir(), "new")
	nodes := newTLSCluster(t, oldSecret)
	leftover := filepath.Join(nodes[0].cfg.DataDir, "tls")
	err := errors.Join(os.WriteFile(oldSecret, []byte("the old cluster secret"), 0o600), os.WriteFile(newSecret, []byte("the new cluster secret"), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range nodes[:3] {
		n.start(t)
	}
	for _, n := range nodes[:3] {
		n.awaitReady()
	}
	nodes[3].start(t)
	nodes[3].awaitReady()
	nodes[0].checkEveryProtocol(t)
	// The next start finds a key, as it would after an earlier release.
	if err := errors.Join(os.Mkdir(leftover, 0o700), os.WriteFile(filepath.Join(leftover, peer.KeyFile), []byte("PRIVATE KEY"), 0o600)); err != nil {
		t.Fatal(err)
	}

	for round, secrets := range [][2]string{{oldSecret, newSecret}, {newSecret, oldSecret}, {newSecret, ""}} {
		for i, n := range nodes {
			n.Stop()
			nodes[(i+3)%4].write(t, fmt.Sprintf("without-%s-%d", n.cfg.Name, round))
			n.cfg.ClusterSecretFile, n.cfg.AdditionalSecretFile = secrets[0], secrets[1]
			n.start(t)
			n.awaitReady()
			n.write(t, fmt.Sprintf("through-%s-%d", n.cfg.Name, round))
		}
		if gotOld, gotNew := nodes[0].acceptsSecret(t, oldSecret), nodes[0].acceptsSecret(t, newSecret); gotOld != (round < 2) || !gotNew {
			t.Errorf("after round %d the old secret is accepted: %t, the new one: %t", round+1, gotOld, gotNew)
		}
	}
	for _, n := range nodes {
		err := filepath.WalkDir(n.cfg.DataDir, func(path string, _ fs.DirEntry, _ error) error {
			// Directories, and files that the running node has just removed, read as empty.
			if content, _ := os.ReadFile(path); bytes.Contains(content, []byte("PRIVATE KEY")) {
				return fmt.Errorf("%s has a private key", path)
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	}
}
