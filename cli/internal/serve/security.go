package serve

import (
	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/node"
)

// securityFlags returns the flags of serve that set node.Security.
func securityFlags(d node.Security) []flags.Flag {
	const category = "security:"
	text := func(name, usage string) flags.Flag {
		return flags.String(name, usage).In(category)
	}
	rate := func(name, of string) flags.Flag {
		return flags.Int(name, "Serve at most `N` calls per second for each "+of+"; 0 means no limit").In(category)
	}
	return []flags.Flag{
		text("tls-cert", "PEM `FILE` with the certificate chain that callers see; reloaded when it changes"),
		text("tls-key", "PEM `FILE` with the private key of --tls-cert; reloaded when it changes"),
		text("tls-client-ca", "PEM `FILE` with the authorities whose client certificates identify callers"),
		text("admin-token-file", "`FILE` with a bearer token that has every permission; a new cluster then enforces authentication"),
		flags.Duration("max-access-staleness",
			"Refuse tokens and bindings after this `DURATION` without the control plane, except for a failover; 0 means no limit").
			Default(d.MaxAccessStaleness).In(category),
		text("oidc-issuer", "`URL` of an OpenID Connect provider whose tokens identify callers"),
		text("oidc-audience", "`AUDIENCE` that the provider's tokens must be issued for"),
		text("oidc-ca", "PEM `FILE` with the authorities that verify the provider's certificate; reloaded (default: the system's)"),
		text("oidc-jwks", "`URL` or file of the provider's keys (default: found by discovery)"),
		text("oidc-token-file", "`FILE` with a bearer token for fetching the provider's keys, as Kubernetes requires; reloaded"),
		text("oidc-client-id", "Let people sign in to the console through --oidc-issuer, as the client with this `ID`; needs --console-url"),
		text("oidc-client-secret-file", "`FILE` with the secret of --oidc-client-id, unless it is a public client; reloaded"),
		flags.Strings("oidc-scope", "`SCOPE` to request at sign-in besides openid; repeatable (default: profile, email)").In(category),
		flags.Strings("oidc-param", "Add `NAME=VALUE` to the authorization request of a sign-in; repeatable").In(category),
		flags.Strings("oidc-extra-issuer", "Trust another issuer; `SPEC` is 'name=NAME url=URL audience=AUDIENCE', optionally with jwks=, ca= and token-file=; repeatable").
			In(category),
		text("console-url", "`URL` at which browsers reach the console, such as https://jobs.example.com/console/"),
		text("encryption-key-file", "`FILE` with the key that encrypts the stored jobs"),
		flags.Bool("allow-unencrypted", "Let this node join encrypted nodes without --encryption-key-file, and store their jobs as plaintext").
			In(category),
		rate("rate-limit-address", "IP address"),
		rate("rate-limit-identity", "identity"),
		rate("rate-limit-tenant", "tenant"),
		flags.Strings("trusted-proxy", "Take the caller's address from X-Forwarded-For on requests from this `ADDRESS` or CIDR range; repeatable").
			In(category),
	}
}

func securityConfig(c *cli.Context) (node.Security, error) {
	security := node.Security{
		TLSCertFile: c.String("tls-cert"), TLSKeyFile: c.String("tls-key"), TLSClientCAFile: c.String("tls-client-ca"),
		AdminTokenFile: c.String("admin-token-file"), EncryptionKeyFile: c.String("encryption-key-file"),
		OIDCIssuer: c.String("oidc-issuer"), OIDCAudience: c.String("oidc-audience"), OIDCCAFile: c.String("oidc-ca"),
		OIDCJWKS: c.String("oidc-jwks"), OIDCTokenFile: c.String("oidc-token-file"), OIDCScopes: c.StringSlice("oidc-scope"),
		OIDCClientID: c.String("oidc-client-id"), OIDCClientSecretFile: c.String("oidc-client-secret-file"),
		OIDCParams: c.StringSlice("oidc-param"), MaxAccessStaleness: c.Duration("max-access-staleness"),
		AddressRate: c.Int("rate-limit-address"), IdentityRate: c.Int("rate-limit-identity"), TenantRate: c.Int("rate-limit-tenant"),
		TrustedProxies: c.StringSlice("trusted-proxy"), ConsoleURL: c.String("console-url"), AllowUnencrypted: c.Bool("allow-unencrypted"),
	}
	for _, text := range c.StringSlice("oidc-extra-issuer") {
		issuer, err := node.ParseExtraIssuer(text)
		if err != nil {
			return security, exit.Usagef(c, "--oidc-extra-issuer: %s", err)
		}
		security.OIDCExtraIssuers = append(security.OIDCExtraIssuers, issuer)
	}
	return security, nil
}
