package node

import (
	"context"

	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/rpc"
)

// identityParts hold what the node needs to identify callers.
type identityParts struct{}

// loadIdentityFiles reads the credential files, before anything is opened.
func (n *Node) loadIdentityFiles() error { return nil }

// openIdentity loads the access records. It runs before the data directory is marked as formed.
func (n *Node) openIdentity(context.Context, control.Plane) error { return nil }

// assembleIdentity connects the API to the access records.
func (n *Node) assembleIdentity(*services, *rpc.Options) error { return nil }
