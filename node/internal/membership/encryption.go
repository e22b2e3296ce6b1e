package membership

import (
	"context"
	"fmt"

	"github.com/carillon-scheduler/carillon/shard"
)

// CheckEncryption refuses a new node without a key whose running peers have one. The start gate repeats the check for peers that start
// later. This one precedes the first write, so that the node can be started again with a key on the same directory.
func (m *Member) CheckEncryption(ctx context.Context) error {
	if !m.needsUnencryptedPeers() {
		return nil
	}
	return m.refuseUnencrypted(shard.All(ctx, m.candidates(), m.probePeer))
}

// needsUnencryptedPeers is false for a directory that already has shards, because a cluster is encrypted one node at a time.
func (m *Member) needsUnencryptedPeers() bool {
	return !m.cfg.Encrypted && !m.cfg.AllowUnencrypted && !m.dir.Ident().Formed && !m.cfg.Unregistered.Exists()
}

func (m *Member) refuseUnencrypted(responses []response) error {
	for _, r := range responses {
		if r.Probe.Encrypted && m.needsUnencryptedPeers() {
			return fmt.Errorf("node %s at %s is encrypted at rest, but this node would store the cluster's jobs as plaintext; start it with "+
				"--encryption-key-file on an empty data directory, or with --allow-unencrypted if you want plaintext", r.Probe.Name, r.Peer.Addr)
		}
	}
	return nil
}
