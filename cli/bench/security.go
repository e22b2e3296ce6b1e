package bench

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/base/certs"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// certificateLifetime is longer than the timeout of any run.
const certificateLifetime = 30 * 24 * time.Hour

// addFile writes a file into the fleet's directory, and passes it to every node as the value of a flag.
func (f *fleet) addFile(flag string, content []byte) error {
	path := filepath.Join(f.dir, flag)
	if err := os.WriteFile(path, content, 0o600); err != nil {
		return fmt.Errorf("write the file for --%s: %w", flag, err)
	}
	for _, s := range f.nodes {
		s.Args = append(s.Args, "--"+flag, path)
	}
	return nil
}

// encrypt makes the nodes encrypt their data with a new key. It must be called before start.
func (f *fleet) encrypt() error {
	return f.addFile("encryption-key-file", hex.AppendEncode(nil, randomBytes(32)))
}

// secure makes the nodes serve TLS and enforce authentication. It must be called before start.
func (f *fleet) secure() error {
	authority, err := certs.NewAuthority()
	if err != nil {
		return err
	}
	pair, err := authority.Server(certificateLifetime, "127.0.0.1")
	if err != nil {
		return err
	}
	f.scheme, f.tls, f.adminToken = "https", &tls.Config{RootCAs: authority.Pool()}, hex.EncodeToString(randomBytes(32))
	return errors.Join(f.addFile("tls-cert", pair.Cert), f.addFile("tls-key", pair.Key), f.addFile("admin-token-file", []byte(f.adminToken)))
}

// endpoints returns the endpoints of a started fleet. In a secured one, it creates API tokens for the producers and the workers, so
// that their calls are authenticated and authorized as an application's are.
func (f *fleet) endpoints(ctx context.Context) (endpoints, error) {
	all := sameForAll(f.endpoint(f.nodes...))
	if f.adminToken == "" {
		return all, nil
	}
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	everything := []string{"*"}
	var producerErr, workerErr error
	all.producer, producerErr = withNewToken(ctx, all.admin, "bench-producer", &carillonv1.Grant{
		Role: carillonv1.Role_ROLE_PRODUCER, Tenants: everything, Queues: everything, ReadPayloads: true,
	})
	all.worker, workerErr = withNewToken(ctx, all.admin, "bench-worker", &carillonv1.Grant{
		Role: carillonv1.Role_ROLE_WORKER, Queues: everything,
	})
	return all, errors.Join(producerErr, workerErr)
}

// withNewToken creates an API token, waits until every node accepts it, and returns an endpoint that uses it.
func withNewToken(ctx context.Context, admin endpoint, name string, grant *carillonv1.Grant) (endpoint, error) {
	e := admin
	e.token = "crl_" + base64.RawURLEncoding.EncodeToString(randomBytes(32)) // supplying the secret makes the call repeatable
	request := &carillonv1.CreateTokenRequest{Name: name, Grants: []*carillonv1.Grant{grant}, Secret: e.token}
	if err := untilAccepted(ctx, admin, func(a *api) error {
		_, err := a.access.CreateToken(ctx, request)
		return err
	}); err != nil {
		return e, fmt.Errorf("create token %s: %w", name, err)
	}
	for _, base := range e.bases {
		node := e
		node.bases = []string{base}
		if err := untilAccepted(ctx, node, func(a *api) error {
			_, err := a.access.WhoAmI(ctx, &carillonv1.WhoAmIRequest{})
			return err
		}); err != nil {
			return e, fmt.Errorf("use token %s at %s: %w", name, base, err)
		}
	}
	return e, nil
}

// untilAccepted repeats call while it fails in a way that is expected of a cluster that has just started, or of a new token.
func untilAccepted(ctx context.Context, e endpoint, call func(*api) error) error {
	const pause = 100 * time.Millisecond
	a := newAPI(e)
	defer a.close()
	for {
		err := call(a)
		code := connect.CodeOf(err)
		transient := code == connect.CodeUnavailable || code == connect.CodeFailedPrecondition || code == connect.CodeUnauthenticated
		if !transient || wait(ctx, pause) != nil {
			return err
		}
	}
}
