package clusterinit

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
)

const (
	// contactTimeout limits the time that a run waits for the nodes.
	contactTimeout = 10 * time.Second
	// probeName identifies this command in the certificates with which it tests what a node accepts.
	probeName = "carillon-cluster-init"
)

// errRefused means that a node has rejected a certificate.
var errRefused = errors.New("it refuses the certificate")

// checkProgress fails unless all nodes run with the files of the current step. It judges them by their TLS handshakes, so it needs no
// token, and a node that has the files but was not restarted does not pass.
func (r replacement) checkProgress(ctx context.Context, nodes []member) error {
	ctx, cancel := context.WithTimeout(ctx, contactTimeout)
	defer cancel()
	problems := make([]error, len(nodes))
	var probes sync.WaitGroup
	for i, m := range nodes {
		probes.Go(func() {
			err := r.checkAsNode(ctx, m.Address)
			if err == nil {
				err = r.checkAsCaller(ctx, m.Address)
			}
			if err != nil {
				problems[i] = fmt.Errorf("%s at %s: %w", m.Name, m.Address, err)
			}
		})
	}
	probes.Wait()
	err := errors.Join(problems...)
	if err == nil {
		return nil
	}
	return errors.Join(
		fmt.Errorf("%w: not every node has taken the step %s, so nothing was changed", client.ErrFailedPrecondition, r.step), err,
		errors.New("install the current files on each of them and restart it; if a node is down and will get its files before it starts, "+
			"add --skip-node NAME"))
}

// checkAsNode checks the cluster secrets, which guard replication and the control plane.
func (r replacement) checkAsNode(ctx context.Context, address string) error {
	var unverified *tls.CertificateVerificationError
	err := connectAsNode(ctx, address, r.new.secret, r.inUse().secret)
	switch {
	case errors.As(err, &unverified) && r.step == stepTrust:
		return errors.New("it does not use the kit's cluster secret")
	case errors.As(err, &unverified):
		return errors.New("it does not use the new cluster secret yet")
	case errors.Is(err, errRefused):
		return errors.New("it does not accept the new cluster secret yet")
	case err != nil || r.step < stepRetire:
		return err
	}
	err = connectAsNode(ctx, address, r.old.secret, r.new.secret)
	switch {
	case err == nil:
		return errors.New("it still accepts the old cluster secret")
	case errors.Is(err, errRefused):
		return nil
	}
	return err
}

// checkAsCaller checks the server certificate, and the authorities of client certificates if the node accepts any.
func (r replacement) checkAsCaller(ctx context.Context, address string) error {
	withOld, err := connectAsCaller(ctx, address, r.old.authority)
	switch {
	case err != nil && !errors.Is(err, errRefused):
		return err
	case r.step >= stepSwitch && r.old.authority.HasSigned(withOld.server):
		return errors.New("its certificate is still from the old authority")
	case !withOld.wantsCertificate || err != nil:
		return nil
	case r.step == stepRetire:
		return errors.New("it still accepts client certificates from the old authority; check its tls-client-ca")
	}
	_, err = connectAsCaller(ctx, address, r.new.authority)
	if errors.Is(err, errRefused) {
		return errors.New("it does not accept client certificates from the new authority yet; check its tls-client-ca")
	}
	return err
}

// connectAsNode connects with a certificate from the secret own, to a node whose certificate is from own or other.
func connectAsNode(ctx context.Context, address string, own, other []byte) error {
	return connectAsPeer(probeName, own, other, func(config *tls.Config) error { return handshake(ctx, address, config) })
}

// callerView is what a node shows to a caller in a handshake.
type callerView struct {
	server           *x509.Certificate
	wantsCertificate bool
}

// connectAsCaller connects with a client certificate from authority, if the node asks for one.
func connectAsCaller(ctx context.Context, address string, authority *certs.Authority) (view callerView, err error) {
	pair, err := authority.Client(time.Hour, probeName)
	if err != nil {
		return view, err
	}
	certificate, err := pair.TLS()
	if err != nil {
		return view, err
	}
	err = handshake(ctx, address, &tls.Config{
		NextProtos: []string{"h2"},
		// The node may have a certificate from any authority. It is only inspected, and no request is sent.
		InsecureSkipVerify: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			view.server = state.PeerCertificates[0]
			return nil
		},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			view.wantsCertificate = true
			return &certificate, nil
		},
	})
	return view, err
}

// handshake returns nil if the node accepts a connection for HTTP/2, and errRefused if it rejects it.
func handshake(ctx context.Context, address string, config *tls.Config) error {
	conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", address)
	if err != nil {
		return fmt.Errorf("it cannot be checked: %w", err)
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) }) // it fails only on a closed connection
	defer stop()
	// In TLS 1.3 the server judges the client after the client's handshake has ended. It then sends an alert or its HTTP/2 settings.
	var alert *net.OpError
	_, err = conn.Read(make([]byte, 1))
	switch {
	case errors.As(err, &alert) && alert.Op == "remote error":
		return errRefused
	case err != nil:
		return fmt.Errorf("it cannot be checked: %w", err)
	}
	return nil
}
