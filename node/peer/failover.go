package peer

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"strconv"
	"strings"
)

// Failover identifies the last forced failover that a node has taken part in or joined. The zero value stands for none.
//
// It is part of the node's certificate, so that every kind of connection carries it, including those that etcd makes with its own TLS
// settings. Nodes connect only if theirs are equal. Without a failover the certificate is that of earlier releases.
type Failover struct {
	ClusterID string
	Epoch     uint64
	ID        string
}

// failoverUnit begins the organizational unit that holds a Failover.
const failoverUnit = "failover"

func (f Failover) String() string {
	if f == (Failover{}) {
		return "no failover"
	}
	return fmt.Sprintf("failover %s at epoch %d", f.ID, f.Epoch)
}

// units returns the organizational units of a certificate's subject.
func (f Failover) units() []string {
	if f == (Failover{}) {
		return nil
	}
	return []string{fmt.Sprintf("%s %s %d %s", failoverUnit, f.ClusterID, f.Epoch, f.ID)}
}

func failoverOf(certificate *x509.Certificate) Failover {
	for _, unit := range certificate.Subject.OrganizationalUnit {
		if fields := strings.Fields(unit); len(fields) == 4 && fields[0] == failoverUnit {
			epoch, _ := strconv.ParseUint(fields[2], 10, 64) // an invalid one is 0, and still differs from none
			return Failover{ClusterID: fields[1], Epoch: epoch, ID: fields[3]}
		}
	}
	return Failover{}
}

// MismatchFunc is called for a peer whose failover differs from this node's. The cluster's authority has signed it. dialed reports
// whether this node opened the connection. It is called on any goroutine and must not block.
type MismatchFunc func(theirs Failover, dialed bool)

// MismatchError is the failure of a handshake with a running store whose failover differs from this node's.
type MismatchError struct {
	Store       string
	Theirs, Own Failover
}

func (e *MismatchError) Error() string {
	return fmt.Sprintf("the peer belongs to another history: it has had %s, and this node %s", e.Theirs, e.Own)
}

// requireSameFailover returns the check that follows the verification of a peer's certificate.
func (c *Credentials) requireSameFailover(dialed bool) func(tls.ConnectionState) error {
	return func(state tls.ConnectionState) error {
		theirs := failoverOf(state.PeerCertificates[0])
		if theirs == c.failover {
			return nil
		}
		c.onMismatch(theirs, dialed)
		return &MismatchError{Store: state.PeerCertificates[0].Subject.CommonName, Theirs: theirs, Own: c.failover}
	}
}
