package node

import (
	"cmp"
	"fmt"
	"net"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/admission"
	"github.com/carillon-scheduler/carillon/node/internal/identity"
)

// Security holds a node's security settings. The zero value serves plain HTTP and stores data unencrypted. docs/security.md
// explains how the settings fit together.
type Security struct {
	// TLSCertFile and TLSKeyFile are the PEM files of the certificate that callers see. They are reloaded when they change.
	TLSCertFile, TLSKeyFile string
	// TLSClientCAFile is a PEM file with the authorities whose client certificates identify callers.
	TLSClientCAFile string
	// AdminTokenFile holds a bearer token with every permission. A new cluster that is started with it enforces authentication.
	AdminTokenFile string
	// OwnerToken, if set, is a bearer token with every permission. The node then enforces authentication whatever the cluster's mode is.
	// `carillon cron` sets it for its embedded server.
	OwnerToken string
	// MaxAccessStaleness is how long a node that is cut off from the control plane keeps accepting tokens and bindings, which may have
	// been revoked. The admin token and the calls of a failover are exempt. Zero means no limit, and DefaultConfig sets 15 minutes.
	MaxAccessStaleness time.Duration
	// OIDCIssuer is the URL of an OpenID Connect provider whose JWTs identify callers, if they were issued for OIDCAudience.
	OIDCIssuer, OIDCAudience string
	// OIDCCAFile is a PEM file with the authorities that the provider's certificate is verified against, instead of the system's.
	OIDCCAFile string
	// OIDCJWKS is the URL or the file of the provider's keys, instead of discovery. OIDCTokenFile holds a bearer token for either.
	OIDCJWKS, OIDCTokenFile string
	// OIDCClientID lets people sign in to the console through OIDCIssuer, and needs ConsoleURL. A public client has no secret.
	OIDCClientID, OIDCClientSecretFile string
	// OIDCScopes are requested at sign-in, in addition to openid. The default is profile and email.
	OIDCScopes []string
	// OIDCParams are added to the authorization request of a sign-in. Each has the form NAME=VALUE.
	OIDCParams []string
	// OIDCExtraIssuers are trusted besides OIDCIssuer.
	OIDCExtraIssuers []ExtraIssuer
	// ConsoleURL is the address at which browsers reach the console. Its host name is allowed, and so are forms from its origin.
	ConsoleURL string
	// EncryptionKeyFile holds the key that encrypts the stored jobs.
	EncryptionKeyFile string
	// AllowUnencrypted lets a new node without EncryptionKeyFile join nodes that have one.
	AllowUnencrypted bool
	// AddressRate, IdentityRate and TenantRate limit the calls per second that this node serves for one address, identity or tenant.
	// Zero means no limit.
	AddressRate, IdentityRate, TenantRate int
	// TrustedProxies lists the addresses and CIDR ranges whose X-Forwarded-For header is used as the caller's address.
	TrustedProxies []string
}

// validateSecurity checks the security settings of a node that listens on host.
func (c *Config) validateSecurity(host string) error {
	s := &c.Security
	switch {
	case s.TLSCertFile != "" && s.TLSKeyFile == "":
		return fmt.Errorf("tls-key: is required with --tls-cert")
	case s.TLSCertFile == "" && s.TLSKeyFile != "":
		return fmt.Errorf("tls-cert: is required with --tls-key")
	case s.TLSCertFile == "" && s.TLSClientCAFile != "":
		return fmt.Errorf("tls-client-ca: needs --tls-cert and --tls-key")
	case s.MaxAccessStaleness != 0 && s.MaxAccessStaleness < identity.MinStalenessLimit:
		return fmt.Errorf("max-access-staleness: must be at least %v, or 0 for no limit; is %v", identity.MinStalenessLimit, s.MaxAccessStaleness)
	case s.EncryptionKeyFile != "" && c.InMemory:
		return fmt.Errorf("encryption-key-file: an in-memory node stores nothing")
	case c.AdditionalSecretFile != "" && c.ClusterSecretFile == "":
		return fmt.Errorf("additional-cluster-secret-file: needs --cluster-secret-file")
	case s.TLSCertFile == "" && !c.Insecure && !isLoopback(host):
		return fmt.Errorf("listen: %q is reachable from other machines, which needs TLS and enforced authentication; add --tls-cert, "+
			"--tls-key and --admin-token-file, listen on 127.0.0.1, or add --insecure if the network is trusted", c.Listen)
	}
	return cmp.Or(s.validateOIDC(), s.rateLimits().Validate())
}

// mustEnforce reports whether the node may serve only with enforced authentication, because other machines can reach it. A node with
// an owner always enforces it.
func (c *Config) mustEnforce() bool {
	host, _, _ := net.SplitHostPort(c.Listen) // Validate has checked it
	return !c.Insecure && !isLoopback(host) && c.Security.OwnerToken == ""
}

func (s *Security) rateLimits() admission.RateLimits {
	return admission.RateLimits{Address: s.AddressRate, Identity: s.IdentityRate, Tenant: s.TenantRate, TrustedProxies: s.TrustedProxies}
}
