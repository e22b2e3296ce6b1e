package node

import (
	"fmt"
	"sync"

	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/identity"
	"github.com/carillon-scheduler/carillon/node/peer"
)

// secretFiles reads the files that may be pipes, each on first use. They outlive a Node, because a failover opens the node again and a
// pipe can be read only once.
type secretFiles struct {
	keys    func() (datadir.KeyFile, error)
	admin   func() (*identity.AdminToken, error)
	cluster func() ([]peer.Secret, error)
}

func newSecretFiles(cfg Config) secretFiles {
	return secretFiles{
		keys: sync.OnceValues(func() (datadir.KeyFile, error) { return datadir.LoadKeyFile(cfg.Security.EncryptionKeyFile) }),
		admin: sync.OnceValues(func() (*identity.AdminToken, error) {
			token := &identity.AdminToken{}
			if cfg.Security.AdminTokenFile == "" {
				return token, nil
			}
			return token, token.Load(cfg.Security.AdminTokenFile)
		}),
		cluster: sync.OnceValues(func() ([]peer.Secret, error) {
			secret, err := peer.LoadSecret(cfg.ClusterSecretFile)
			if err != nil || cfg.AdditionalSecretFile == "" {
				return []peer.Secret{secret}, err
			}
			additional, err := peer.LoadSecret(cfg.AdditionalSecretFile)
			if err != nil {
				return nil, fmt.Errorf("additional-cluster-secret-file: %w", err)
			}
			return []peer.Secret{secret, additional}, nil
		}),
	}
}
