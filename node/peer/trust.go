package peer

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"math/big"
)

// trust says who signs a node's certificate and whose certificates the node accepts.
//
// Normally both are the CA that is derived from the secret. A secret file with a byte order mark needs more, because earlier
// releases derive their CA from its undecoded bytes and accept only certificates which that CA has signed directly. A node with
// such a file therefore still has its certificate signed by this raw CA, and trusts it. It also sends a certificate in which the
// CA of the decoded secret signs the raw CA's key. Earlier releases ignore that one. Every other node follows it to the CA that
// all share, however their own files are encoded.
type trust struct {
	issuer    *x509.Certificate
	issuerKey ed25519.PrivateKey
	// intermediates, in DER, follow the node's own certificate in a handshake.
	intermediates [][]byte
	roots         []*x509.Certificate
}

func deriveTrust(secret Secret) (trust, error) {
	ca, key, err := deriveCA(secret)
	if err != nil {
		return trust{}, err
	}
	// Roots are never sent, so this one can differ from the CA's certificate in allowing an intermediate.
	template := *ca
	template.SerialNumber, template.MaxPathLen, template.MaxPathLenZero = big.NewInt(2), 1, false
	root, err := signCA(&template, &template, key)
	if err != nil {
		return trust{}, err
	}
	if secret.raw == nil {
		return trust{issuer: ca, issuerKey: key, roots: []*x509.Certificate{root}}, nil
	}
	rawCA, rawKey, err := deriveCA(Secret{value: secret.raw})
	if err != nil {
		return trust{}, err
	}
	template = *rawCA
	template.SerialNumber, template.AuthorityKeyId = big.NewInt(3), root.SubjectKeyId
	bridge, err := signCA(&template, root, key)
	if err != nil {
		return trust{}, err
	}
	return trust{issuer: rawCA, issuerKey: rawKey, intermediates: [][]byte{bridge.Raw}, roots: []*x509.Certificate{root, rawCA}}, nil
}

// signCA issues a certificate for the public key of template.
func signCA(template, parent *x509.Certificate, parentKey ed25519.PrivateKey) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, parent, template.PublicKey, parentKey)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}
