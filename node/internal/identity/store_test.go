package identity

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/shard"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var (
	quiet   = slog.New(slog.DiscardHandler)
	viewing = []access.Grant{{Role: access.Viewer, Tenants: []string{"acme"}, Queues: []string{access.All}}}
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantRefusal(t *testing.T, err error, code result.Code) {
	t.Helper()
	if refused, ok := errors.AsType[*shard.Refused](err); !ok || refused.Refusal.Code != code {
		t.Fatalf("got %v, want a refusal with code %v", err, code)
	}
}

// runUntilCleanup runs a loop until the test ends.
func runUntilCleanup(t testing.TB, run func(context.Context) error) {
	var done sync.WaitGroup
	done.Go(func() { _ = run(t.Context()) })
	t.Cleanup(done.Wait)
}

type memoryFile struct{ record []byte }

func (f *memoryFile) AuthMode() ([]byte, error)        { return f.record, nil }
func (f *memoryFile) SaveAuthMode(record []byte) error { f.record = record; return nil }

// stalledWatch is a plane whose watch stays open and delivers nothing.
type stalledWatch struct{ Plane }

func (stalledWatch) WatchAccess(ctx context.Context, _ func()) error {
	<-ctx.Done()
	return ctx.Err()
}

// testCluster is a control plane in memory whose stores have registered.
type testCluster struct {
	*control.Memory
	configs []Config
	boots   uint64
}

func newCluster(t testing.TB, nodes int) *testCluster {
	c := &testCluster{Memory: control.NewMemory()}
	seed := control.Seed{ClusterID: "c", Shards: 1}
	for i := range nodes {
		uuid := fmt.Sprint("s", i)
		seed.Stores = append(seed.Stores, uuid)
		c.configs = append(c.configs, Config{Plane: c.Plane(), ModeFile: &memoryFile{}, StoreUUID: uuid, WaitFor: func(string) {}, Logger: quiet})
		c.register(t, i, bound.MaxLevel)
	}
	must(t, c.Plane().Bootstrap(t.Context(), seed))
	return c
}

func (c *testCluster) register(t testing.TB, i int, level uint32) {
	c.boots++
	uuid := c.configs[i].StoreUUID
	_, err := c.Plane().Register(t.Context(), control.Store{ClusterID: "c", UUID: uuid, Name: uuid, Boots: c.boots, BootID: "b", Level: level})
	must(t, err)
}

func (c *testCluster) open(t testing.TB, i int) *Store {
	t.Helper()
	s, err := Open(t.Context(), c.configs[i])
	must(t, err)
	return s
}

// start opens and runs all nodes at once.
func (c *testCluster) start(t *testing.T) []*Store {
	t.Helper()
	stores, errs := make([]*Store, len(c.configs)), make([]error, len(c.configs))
	var opening sync.WaitGroup
	for i, cfg := range c.configs {
		opening.Go(func() { stores[i], errs[i] = Open(t.Context(), cfg) })
	}
	opening.Wait()
	must(t, errors.Join(errs...))
	for _, s := range stores {
		runUntilCleanup(t, s.Run)
	}
	return stores
}

func newToken(name string) access.Token {
	return access.Token{Name: name, Hash: access.HashOf("secret-of-" + name), Grants: viewing}
}

func createToken(t testing.TB, s *Store, token access.Token) {
	t.Helper()
	_, err := s.CreateToken(t.Context(), token)
	must(t, err)
}

func withBearer(token string) *http.Request {
	return &http.Request{Header: http.Header{"Authorization": {"Bearer " + token}}}
}

func accepts(s *Store, name string) bool {
	principal, err := (&Authenticator{Store: s, Admin: &AdminToken{}}).Authenticate(withBearer("secret-of-" + name))
	return err == nil && principal.Name == "token:"+name
}

func TestAStoreFromACopyIsOpenOnlyOnceItHasTheCurrentRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		home := c.open(t, 0)
		createToken(t, home, newToken("old"))
		copied := home.current.Load().records.Values
		must(t, home.RevokeToken(t.Context(), "old"))

		c.SetUnavailable(true)
		s, err := OpenCopy(c.configs[0], copied)
		must(t, err)
		runUntilCleanup(t, s.FinishOpening)
		if time.Sleep(time.Minute); s.IsOpen() || !accepts(s, "old") {
			t.Errorf("without the control plane: open %t, accepts the copied token %t", s.IsOpen(), accepts(s, "old"))
		}
		c.SetUnavailable(false)
		if time.Sleep(time.Second); !s.IsOpen() || accepts(s, "old") {
			t.Errorf("with the control plane: open %t, accepts the revoked token %t", s.IsOpen(), accepts(s, "old"))
		}
	})
}

func TestARevocationReachesThreeNodesWithinFiveSecondsEvenIfTheirWatchesStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		for i := range c.configs {
			c.configs[i].Plane = stalledWatch{c.configs[i].Plane}
		}
		stores := c.start(t)
		createToken(t, stores[0], newToken("ci"))
		if !accepts(stores[0], "ci") {
			t.Fatal("the serving node does not know the token when the call returns")
		}
		time.Sleep(5 * time.Second)
		if !accepts(stores[1], "ci") || !accepts(stores[2], "ci") {
			t.Fatal("the token has not reached the other nodes")
		}
		must(t, stores[1].RevokeToken(t.Context(), "ci"))
		if accepts(stores[1], "ci") {
			t.Fatal("the serving node accepts the token after revoking it")
		}
		time.Sleep(5 * time.Second)
		if accepts(stores[0], "ci") || accepts(stores[2], "ci") {
			t.Fatal("a node accepts the revoked token")
		}
	})
}

func TestTheLastKnownRecordsApplyDuringAnOutageAndTokensStillExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.configs[0].HasAdminToken = true
		s, token := c.start(t)[0], newToken("ci")
		token.Expires = time.Now().Add(time.Minute)
		createToken(t, s, token)
		c.SetUnavailable(true)
		time.Sleep(time.Minute - time.Millisecond)
		if !accepts(s, "ci") || s.Mode() != access.Enforce {
			t.Fatal("the outage changed the node's decisions")
		}
		if _, ok := errors.AsType[*shard.Unavailable](s.RevokeToken(t.Context(), "ci")); !ok {
			t.Error("a change did not fail as unavailable")
		}
		if time.Sleep(time.Millisecond); accepts(s, "ci") {
			t.Error("the token works at its expiry")
		}
	})
}

func TestCreatingATokenCanBeRepeatedAfterALostResponse(t *testing.T) {
	c := newCluster(t, 1)
	s := c.open(t, 0)
	c.LoseAnswers(1)
	if _, err := s.CreateToken(t.Context(), newToken("ci")); err == nil {
		t.Fatal("the response was not lost")
	}
	createToken(t, s, newToken("ci"))
	otherSecret, otherGrants, otherName := newToken("ci"), newToken("ci"), newToken("ci")
	otherSecret.Hash, otherGrants.Grants, otherName.Name = access.HashOf("other"), []access.Grant{access.Unrestricted()}, "cd"
	for _, token := range []access.Token{otherSecret, otherGrants, otherName} {
		_, err := s.CreateToken(t.Context(), token)
		wantRefusal(t, err, result.AlreadyExists)
	}
}

func TestTheNumbersOfTokensAndBindingsAreLimited(t *testing.T) {
	s := newCluster(t, 1).open(t, 0)
	must(t, s.change(t.Context(), func(*snapshot) (values, error) {
		all := values{}
		for i := range access.MaxTokens - 1 {
			hash := access.HashOf(fmt.Sprint(i))
			all[fmt.Sprint(tokenPrefix, i)] = encode(tokenRecord{SHA256: hash[:]})
		}
		for i := range access.MaxBindings - 1 {
			all[fmt.Sprint(bindingPrefix, i)] = encode(bindingRecord{Certificate: "x"})
		}
		return all, nil
	}))
	createToken(t, s, newToken("last"))
	_, err := s.CreateToken(t.Context(), newToken("extra"))
	wantRefusal(t, err, result.ResourceExhausted)
	for range 2 { // replacing one needs no room
		must(t, s.PutBinding(t.Context(), access.Binding{Name: "last", Certificate: "x"}))
	}
	wantRefusal(t, s.PutBinding(t.Context(), access.Binding{Name: "extra", Certificate: "x"}), result.ResourceExhausted)
}

func TestNoFounderServesBeforeTheOneWithTheAdminTokenHasStarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.configs[2].HasAdminToken = true
		for i := range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			_, err := Open(ctx, c.configs[i])
			if cancel(); err == nil {
				t.Fatalf("node %d serves before the mode is settled", i)
			}
		}
		for _, i := range []int{2, 0, 1} {
			if s := c.open(t, i); s.Mode() != access.Enforce || len(s.SigningKey()) != 32 {
				t.Errorf("node %d has the mode %s and a signing key of %d bytes", i, s.Mode(), len(s.SigningKey()))
			}
		}
	})
}

func TestALostFounderDoesNotBlockTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.configs = c.configs[:2]
		ctx, cancel := context.WithTimeout(t.Context(), 2*foundersTimeout)
		defer cancel()
		for i, cfg := range c.configs {
			if s, err := Open(ctx, cfg); err != nil || s.Mode() != access.Off {
				t.Fatalf("node %d: %v", i, err)
			}
		}
	})
}

func TestAnExistingClusterKeepsItsMode(t *testing.T) {
	c := newCluster(t, 1)
	c.open(t, 0)
	var log bytes.Buffer
	c.configs[0].HasAdminToken, c.configs[0].Logger = true, slog.New(slog.NewTextHandler(&log, nil))
	if mode := c.open(t, 0).Mode(); mode != access.Off || !strings.Contains(log.String(), "carillon auth mode enforce") {
		t.Errorf("the mode is %s, and the log has: %s", mode, &log)
	}
}

func TestAReachableNodeServesOnlyWithEnforcedAuthentication(t *testing.T) {
	c := newCluster(t, 1)
	c.configs[0].MustEnforce = true
	if _, err := Open(t.Context(), c.configs[0]); !errors.Is(err, ErrNeedsAdminToken) {
		t.Fatalf("a new cluster without an admin token: %v", err)
	}
	c.configs[0].HasAdminToken = true
	s := c.open(t, 0)
	must(t, s.SetMode(t.Context(), access.Off))
	if s.Mode() != access.Enforce {
		t.Error("the node stopped enforcing")
	}
	if _, err := Open(t.Context(), c.configs[0]); err == nil || !strings.Contains(err.Error(), "mode is off") {
		t.Errorf("a restart with the mode off: %v", err)
	}
}

func TestANodeThatMissedALoweringOfTheModeDoesNotUndoIt(t *testing.T) {
	c := newCluster(t, 2)
	c.configs[0].HasAdminToken = true
	first := c.open(t, 0)
	c.open(t, 1)
	must(t, first.SetMode(t.Context(), access.Report))
	if mode := c.open(t, 1).Mode(); mode != access.Report {
		t.Errorf("the mode is %s", mode)
	}
}

func TestADamagedOrRolledBackModeFailsClosed(t *testing.T) {
	for _, record := range []string{"{", `{"mode":9}`, `{"mode":1,"version":0}`} {
		c := newCluster(t, 1)
		c.configs[0].HasAdminToken = true
		must(t, c.open(t, 0).change(t.Context(), func(*snapshot) (values, error) { return values{modeKey: []byte(record)}, nil }))
		c.configs[0].HasAdminToken = false
		if mode := c.open(t, 0).Mode(); mode != access.Enforce {
			t.Errorf("after the record %s, the mode is %s", record, mode)
		}
	}
}

// Version 0.1.0 has no signing key, and its stores have their old records until they start with the new binary.
func TestTheFirstUpgradedNodeCreatesTheSigningKey(t *testing.T) {
	c := newCluster(t, 2)
	c.register(t, 1, 1)
	records, err := c.configs[0].Plane.ReadAccess(t.Context())
	must(t, err)
	_, err = c.configs[0].Plane.ChangeAccess(t.Context(), control.AccessChange{
		Revision: records.Revision, Values: values{control.FoundersKey: nil},
	})
	must(t, err)
	if s := c.open(t, 0); s.Mode() != access.Off || len(s.SigningKey()) != signingKeyBytes {
		t.Errorf("the mode is %s, and the signing key has %d bytes", s.Mode(), len(s.SigningKey()))
	}
}

func TestTheSigningKeySurvivesEncryptionAndRotationButNotALostSecret(t *testing.T) {
	c := newCluster(t, 1)
	key := c.open(t, 0).SigningKey()
	own, old, next := bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32), bytes.Repeat([]byte{3}, 32)
	for i, step := range []struct{ wrapping, former [][]byte }{
		{wrapping: [][]byte{own}}, {wrapping: [][]byte{old}, former: [][]byte{own}},
		{wrapping: [][]byte{old, next}}, {wrapping: [][]byte{next, old}}, {wrapping: [][]byte{next}},
	} {
		c.configs[0].WrappingKeys, c.configs[0].FormerKeys = step.wrapping, step.former
		s := c.open(t, 0)
		if !bytes.Equal(s.SigningKey(), key) {
			t.Fatalf("step %d changed the key", i)
		}
		if stored := s.current.Load().records.Values[signingKeyKey]; bytes.Contains(stored, base64.StdEncoding.AppendEncode(nil, key)) {
			t.Fatalf("step %d stored the key in the clear", i)
		}
	}
	c.configs[0].WrappingKeys = [][]byte{old}
	if replaced := c.open(t, 0).SigningKey(); len(replaced) != 32 || bytes.Equal(replaced, key) {
		t.Error("a retired secret still opens the key, or no new key was made")
	}
}
