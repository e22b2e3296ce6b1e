package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/identity"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

// signingKeyPurpose selects the keys that wrap the signing key. It is part of the stored format.
const signingKeyPurpose = "signing key wrapping"

// identityParts hold what the node needs to identify callers.
type identityParts struct {
	admin     *identity.AdminToken
	providers identity.Providers
	signIn    access.SignInProvider
	store     *identity.Store
}

// loadIdentityFiles reads the credential files, before anything is opened.
func (n *Node) loadIdentityFiles() (err error) {
	security := &n.cfg.Security
	if n.identity.admin, err = n.secrets.admin(); err != nil {
		return err
	}
	if security.AdminTokenFile == "" && n.cfg.mustEnforce() && n.isNewSingleNode() {
		return identity.ErrNeedsAdminToken
	}
	if n.identity.admin.IsDisabled() && n.isNewSingleNode() { // nobody could create the first token
		return fmt.Errorf("admin-token-file: %s is empty, but a new cluster needs a token of at least 16 characters; "+
			"to make one: openssl rand -hex 32", security.AdminTokenFile)
	}
	n.identity.signIn = access.NoSignIn{}
	for _, issuer := range security.issuers() {
		provider, err := identity.NewProvider(issuer, n.logger)
		if err != nil {
			return err
		}
		n.identity.providers = append(n.identity.providers, provider)
		if issuer.ClientID != "" {
			n.identity.signIn = identity.SignIn{Provider: provider}
		}
	}
	return nil
}

// isNewSingleNode reports whether this start certainly creates a cluster. A new node with peers may be joining one instead.
func (n *Node) isNewSingleNode() bool {
	if n.cfg.InMemory || n.cfg.clustered() {
		return n.cfg.InMemory
	}
	entries, err := os.ReadDir(n.cfg.DataDir)
	return errors.Is(err, fs.ErrNotExist) || err == nil && len(entries) == 0
}

// openIdentity loads the access records. It runs before the data directory is marked as formed.
func (n *Node) openIdentity(ctx context.Context, plane control.Plane) (err error) {
	cfg := identity.Config{
		Plane: plane, ModeFile: n.dir, StoreUUID: n.local.Store, HasAdminToken: n.cfg.Security.AdminTokenFile != "",
		MustEnforce: n.cfg.mustEnforce(), MaxStaleness: n.cfg.Security.MaxAccessStaleness, WaitFor: n.web.WaitFor, Logger: n.logger,
		OwnerToken: n.cfg.Security.OwnerToken,
	}
	if cfg.WrappingKeys, cfg.FormerKeys, err = n.wrappingKeys(); err != nil {
		return fmt.Errorf("derive the keys that protect the signing key: %w", err)
	}
	if !n.member.Registered() {
		n.identity.store, err = identity.OpenCopy(cfg, n.controlCopy.Access)
		return err
	}
	n.identity.store, err = identity.Open(ctx, cfg)
	return err
}

// wrappingKeys returns the keys that protect the stored signing key. A cluster needs keys that all its nodes share, but it may have
// grown from a single node that used its store's key.
func (n *Node) wrappingKeys() (current, former [][]byte, err error) {
	// The store's key is derived from its data key, so it survives a rotation of the key file.
	if own := n.keys.Key(signingKeyPurpose); own != nil {
		former = [][]byte{own}
	}
	if !n.cfg.clustered() {
		return former, nil, nil
	}
	current, err = n.network.DeriveKeys(signingKeyPurpose)
	return current, former, err
}

// newAuthenticator identifies callers by the access records, and keeps those up to date.
func (n *Node) newAuthenticator(c *core) *identity.Authenticator {
	parts := &n.identity
	monitor := &identity.Monitor{Store: parts.store, Providers: parts.providers, Alarms: c.alarms}
	c.addMetrics(monitor)
	c.addLoop("access alarms", monitor.Run)
	c.addLoop("access records", parts.store.Run)
	c.addLoop("admin token", func(ctx context.Context) error { return parts.admin.Run(ctx, n.logger) })
	for _, provider := range parts.providers {
		c.addLoop("OIDC keys", provider.Run)
	}
	if !parts.store.IsOpen() {
		c.addLoop("current access records", n.finishOpeningIdentity)
	}
	return &identity.Authenticator{Store: parts.store, Admin: parts.admin, Providers: parts.providers}
}

// finishOpeningIdentity replaces the copied access records of a node that started without the home. The node is isolated until then,
// so that it forwards no call with a token that has been revoked since the copy.
func (n *Node) finishOpeningIdentity(ctx context.Context) error {
	if err := loop.Until(ctx, n.member.Registered); err != nil {
		return err
	}
	return n.identity.store.FinishOpening(ctx)
}
