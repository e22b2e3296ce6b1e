// Package connection decides which server a command calls and with which credentials, from flags, the environment and saved contexts. It
// also has the intervals of commands that poll. Package cmd and the long-running commands call it. A lock file serializes changes to the
// contexts.
package connection

import (
	"cmp"
	"errors"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
)

// Settings says which server to call and how. It is also the stored form of a context.
type Settings struct {
	Addr           string `json:"addr"`
	Tenant         string `json:"tenant,omitempty"`
	Token          string `json:"token,omitempty"`
	TokenFile      string `json:"tokenFile,omitempty"`
	CA             string `json:"tlsCa,omitempty"`
	ClientCert     string `json:"tlsClientCert,omitempty"`
	ClientKey      string `json:"tlsClientKey,omitempty"`
	PlaintextToken bool   `json:"allowPlaintextToken,omitempty"`
}

// Flags returns the flags that select a server and the credentials for it.
func Flags(category string) []flags.Flag {
	text := func(name, usage string) flags.Flag {
		return flags.String(name, usage).In(category).FromEnv()
	}
	return []flags.Flag{
		flags.String("addr", "Server `ADDRESS` as host:port or a URL; separate several with commas").
			Default(client.DefaultAddress).In(category).FromEnv(),
		text("context", "`NAME` of the saved context to use instead of the current one"),
		text("token-file", "`FILE` with the bearer token; read again when it changes"),
		text("token", "Bearer `TOKEN`; other users can see a command line, so prefer the variable or --token-file"),
		text("tls-ca", "PEM `FILE` with the authorities that verify the server, instead of the system's"),
		text("tls-client-cert", "PEM `FILE` with a client certificate"),
		text("tls-client-key", "PEM `FILE` with the private key of --tls-client-cert"),
		flags.Bool("allow-plaintext-token", "Send the token without TLS even to addresses other than loopback").In(category).FromEnv(),
	}
}

// Arguments returns the flags of Flags that were given on the command line, for repeating them in a suggested command. It leaves out
// --token, which is a secret.
func Arguments(c *cli.Context) (args []string) {
	for _, f := range Flags("") {
		value := c.String(f.Name)
		if f.Name != "token" && c.IsSet(f.Name) && value != os.Getenv(flags.Variable(f.Name)) {
			args = append(args, "--"+f.Name+"="+value)
		}
	}
	return args
}

// Fields maps the names of flags to the text fields that they set.
func (n *Settings) Fields() map[string]*string {
	return map[string]*string{
		"addr": &n.Addr, "tenant": &n.Tenant, "token": &n.Token, "token-file": &n.TokenFile,
		"tls-ca": &n.CA, "tls-client-cert": &n.ClientCert, "tls-client-key": &n.ClientKey,
	}
}

// Override replaces the settings for which c has a flag or an environment variable. A token and a token file replace each other.
func (n *Settings) Override(c *cli.Context) error {
	for flag, field := range n.Fields() {
		if c.IsSet(flag) {
			*field = c.String(flag)
		}
	}
	if c.IsSet("allow-plaintext-token") {
		n.PlaintextToken = c.Bool("allow-plaintext-token")
	}
	token, file := c.String("token"), c.String("token-file")
	if token != "" && file != "" {
		switch inherited := token == os.Getenv(flags.Variable("token")); {
		case inherited == (file == os.Getenv(flags.Variable("token-file"))):
			return exit.Usagef(c, "give either --token (CARILLON_TOKEN) or --token-file (CARILLON_TOKEN_FILE), not both")
		case inherited:
			token = ""
		default:
			file = ""
		}
	}
	if token != "" || file != "" {
		n.Token, n.TokenFile = token, file
	}
	return nil
}

// Address returns the server's addresses in a form that means the same without the other settings.
func (n *Settings) Address() string {
	switch {
	case !n.UsesTLSFiles():
		return cmp.Or(n.Addr, client.DefaultAddress)
	case n.Addr == "":
		return strings.Replace(client.DefaultAddress, "http:", "https:", 1)
	}
	return strings.Join(addressURLs(n.Addr, "https"), ",")
}

// addressURLs splits a list of addresses, and gives scheme to those that have none.
func addressURLs(list, scheme string) (urls []string) {
	for address := range strings.SplitSeq(list, ",") {
		if address = strings.TrimSpace(address); !strings.Contains(address, "://") {
			address = scheme + "://" + address
		}
		urls = append(urls, strings.TrimSuffix(address, "/"))
	}
	return urls
}

// Resolve returns the settings for a command. A flag overrides the environment, which overrides the context.
func Resolve(c *cli.Context) (Settings, error) {
	n, err := selectedContext(c)
	if err != nil {
		return n, err
	}
	own := n.narrowed(c.String("addr"))
	err = n.Override(c)
	if c.IsSet("addr") && strings.Contains(own, "https://") { // host:port must not turn the context's TLS off
		n.Addr = own
	}
	n.Tenant = cmp.Or(n.Tenant, DefaultTenant)
	n.useOwnerToken()
	return n, err
}

// selectedContext returns the settings of the named or the current context. If --addr names another server, the current context
// does not apply at all, and a named one applies without its credentials.
func selectedContext(c *cli.Context) (Settings, error) {
	saved, err := LoadContexts()
	if err != nil {
		return Settings{}, err
	}
	name := cmp.Or(c.String("context"), saved.Current)
	if name == "" {
		return Settings{}, nil
	}
	n, err := saved.Find(name)
	switch {
	case err != nil: // not exit.NotFound, which scripts take to be about the command's object
		return n, exit.Usagef(c, "%s", err)
	case !c.IsSet("addr") || n.narrowed(c.String("addr")) != "":
		return n, nil
	case !c.IsSet("context"):
		return Settings{}, nil
	}
	return Settings{Tenant: n.Tenant, CA: n.CA}, output.Linef(c.App.ErrWriter,
		"Calling %s without the credentials of context %s, which is for %s. Unset --addr and CARILLON_ADDR to use that address.",
		c.String("addr"), name, n.Address())
}

// narrowed returns the addresses in list as URLs if all of them are n's own, and "" otherwise. An address without a scheme gets
// the one that it has in n.
func (n *Settings) narrowed(list string) string {
	if n.Addr == "" {
		return ""
	}
	own := addressURLs(n.Address(), "http")
	urls, plain := addressURLs(list, "https"), addressURLs(list, "http")
	for i := range urls {
		if !slices.Contains(own, urls[i]) {
			urls[i] = plain[i]
		}
		if !slices.Contains(own, urls[i]) {
			return ""
		}
	}
	return strings.Join(urls, ",")
}

// Dialer creates a client for an address. It is client.New, unless a test replaces the network.
type Dialer func(address string, opts ...client.Option) (*client.Client, error)

// NewClient returns a client for n. It reads the files that n names, and does not connect.
func (dial Dialer) NewClient(c *cli.Context, n Settings, opts ...client.Option) (*client.Client, error) {
	if n.UsesTLSFiles() {
		config, err := n.TLSConfig()
		if err != nil {
			return nil, exit.Usagef(c, "%s", err)
		}
		opts = append(opts, client.WithTLS(config))
	}
	switch {
	case n.Token != "":
		opts = append(opts, client.WithToken(n.Token))
	case n.TokenFile != "":
		opts = append(opts, client.WithTokenFile(n.TokenFile))
	}
	if n.PlaintextToken {
		opts = append(opts, client.WithPlaintextToken())
	}
	switch spread, err := strconv.ParseBool(cmp.Or(os.Getenv("CARILLON_SPREAD"), "true")); {
	case err != nil:
		return nil, exit.Usagef(c, "CARILLON_SPREAD must be true or false")
	case !spread:
		opts = append(opts, client.WithoutSpreading())
	}
	api, err := dial(n.Addr, opts...)
	switch {
	case errors.Is(err, client.ErrPlaintextToken):
		return nil, exit.Usagef(c, "%s, or --allow-plaintext-token if something else encrypts the connection", errors.Unwrap(err))
	case err != nil && strings.Contains(err.Error(), "parse address"):
		return nil, exit.Usagef(c, "--addr: %s", err)
	case err != nil:
		return nil, exit.Usagef(c, "%s", errors.Unwrap(err))
	}
	return api, nil
}

// DefaultTenant is the tenant that is used when none is given.
const DefaultTenant = "default"
