package clusterinit

import (
	"crypto/tls"
	"errors"

	"github.com/carillon-scheduler/carillon/node/peer"
)

// This file connects to a node as one of its peers would, so that `carillon cluster init` can tell which step of a replacement of the
// cluster secret the node has taken.

// connectAsPeer lets a tool test which cluster secrets a running node uses and accepts. It calls connect with the TLS configuration of a
// peer whose certificate is from the secret own, and which accepts a node whose certificate is from own or other. It calls it a second
// time if the node has had a failover. The tool is known to the node as name.
func connectAsPeer(name string, own, other []byte, connect func(*tls.Config) error) error {
	ownSecret, ownErr := peer.ParseSecret(own)
	otherSecret, otherErr := peer.ParseSecret(other)
	if err := errors.Join(ownErr, otherErr); err != nil {
		return err
	}
	connectAfter := func(last peer.Failover) error {
		credentials, err := peer.NewCredentials(ownSecret, name, last, func(peer.Failover, bool) {})
		if err == nil {
			credentials, err = credentials.Accepting(otherSecret)
		}
		if err != nil {
			return err
		}
		return connect(credentials.ClientConfig())
	}
	// A node connects only to those that have had the same failover. Its certificate names that one before ours is sent.
	var mismatch *peer.MismatchError
	err := connectAfter(peer.Failover{})
	if errors.As(err, &mismatch) {
		return connectAfter(mismatch.Theirs)
	}
	return err
}
