package cli

import (
	"cmp"
	"errors"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/client"
)

// connection says which server to call and how. It is also the stored form of a context.
type connection struct {
	Addr           string `json:"addr"`
	Tenant         string `json:"tenant,omitempty"`
	Token          string `json:"token,omitempty"`
	TokenFile      string `json:"tokenFile,omitempty"`
	CA             string `json:"tlsCa,omitempty"`
	ClientCert     string `json:"tlsClientCert,omitempty"`
	ClientKey      string `json:"tlsClientKey,omitempty"`
	PlaintextToken bool   `json:"allowPlaintextToken,omitempty"`
}

// serverFlags returns the flags that select a server and the credentials for it.
func serverFlags(category string) []cli.Flag {
	text := func(name, usage string) cli.Flag {
		return &cli.StringFlag{Name: name, EnvVars: []string{variableOf(name)}, Category: category, Usage: usage}
	}
	return []cli.Flag{
		&cli.StringFlag{
			Name: "addr", EnvVars: []string{"CARILLON_ADDR"}, Value: client.DefaultAddress, Category: category,
			Usage: "Server `ADDRESS` as host:port or a URL; separate several with commas",
		},
		text("context", "`NAME` of the saved context to use instead of the current one"),
		text("token-file", "`FILE` with the bearer token; read again when it changes"),
		text("token", "Bearer `TOKEN`; other users can see a command line, so prefer the variable or --token-file"),
		text("tls-ca", "PEM `FILE` with the authorities that verify the server, instead of the system's"),
		text("tls-client-cert", "PEM `FILE` with a client certificate"),
		text("tls-client-key", "PEM `FILE` with the private key of --tls-client-cert"),
		&cli.BoolFlag{
			Name: "allow-plaintext-token", EnvVars: []string{variableOf("allow-plaintext-token")}, Category: category,
			Usage: "Send the token without TLS even to addresses other than loopback",
		},
	}
}

// variableOf returns the name of the environment variable that sets a flag.
func variableOf(flag string) string {
	return "CARILLON_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// withCommonFlags returns own and the connection flags whose names own does not use.
func withCommonFlags(own []cli.Flag) []cli.Flag {
	var taken []string // collected once, because each call of Names runs a regular expression
	for _, f := range own {
		taken = append(taken, f.Names()...)
	}
	return append(own, slices.DeleteFunc(connectionFlags(), func(common cli.Flag) bool {
		return slices.Contains(taken, common.Names()[0])
	})...)
}

// settings maps the names of flags to the text fields that they set.
func (n *connection) settings() map[string]*string {
	return map[string]*string{
		"addr": &n.Addr, "tenant": &n.Tenant, "token": &n.Token, "token-file": &n.TokenFile,
		"tls-ca": &n.CA, "tls-client-cert": &n.ClientCert, "tls-client-key": &n.ClientKey,
	}
}

// override replaces the settings for which c has a flag or an environment variable. A token and a token file replace each other.
func (n *connection) override(c *cli.Context) error {
	for flag, field := range n.settings() {
		if c.IsSet(flag) {
			*field = c.String(flag)
		}
	}
	if c.IsSet("allow-plaintext-token") {
		n.PlaintextToken = c.Bool("allow-plaintext-token")
	}
	token, file := c.String("token"), c.String("token-file")
	if token != "" && file != "" {
		switch inherited := token == os.Getenv(variableOf("token")); {
		case inherited == (file == os.Getenv(variableOf("token-file"))):
			return usage(c, "give either --token (CARILLON_TOKEN) or --token-file (CARILLON_TOKEN_FILE), not both")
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

// address returns the server's addresses in a form that means the same without the other settings.
func (n *connection) address() string {
	switch {
	case !n.usesTLSFiles():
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

// resolveConnection returns the settings for a command. A flag overrides the environment, which overrides the context.
func (p *program) resolveConnection(c *cli.Context) (connection, error) {
	n, err := p.selectedContext(c)
	if err != nil {
		return n, err
	}
	own := n.narrowed(c.String("addr"))
	err = n.override(c)
	if c.IsSet("addr") && strings.Contains(own, "https://") { // host:port must not turn the context's TLS off
		n.Addr = own
	}
	n.Tenant = cmp.Or(n.Tenant, defaultTenant)
	return n, err
}

// selectedContext returns the settings of the named or the current context. If --addr names another server, the current context
// does not apply at all, and a named one applies without its credentials.
func (p *program) selectedContext(c *cli.Context) (connection, error) {
	saved, err := loadContexts()
	if err != nil {
		return connection{}, err
	}
	name := cmp.Or(c.String("context"), saved.Current)
	if name == "" {
		return connection{}, nil
	}
	n, err := saved.find(name)
	switch {
	case err != nil: // not exitNotFound, which scripts take to be about the command's object
		return n, usage(c, "%s", err)
	case !c.IsSet("addr") || n.narrowed(c.String("addr")) != "":
		return n, nil
	case !c.IsSet("context"):
		return connection{}, nil
	}
	return connection{Tenant: n.Tenant, CA: n.CA}, printLine(p.stderr,
		"Calling %s without the credentials of context %s, which is for %s. Unset --addr and CARILLON_ADDR to use that address.",
		c.String("addr"), name, n.address())
}

// narrowed returns the addresses in list as URLs if all of them are n's own, and "" otherwise. An address without a scheme gets
// the one that it has in n.
func (n *connection) narrowed(list string) string {
	if n.Addr == "" {
		return ""
	}
	own := addressURLs(n.address(), "http")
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

// newClient returns a client for n. It reads the files that n names, and does not connect.
func (p *program) newClient(c *cli.Context, n connection, opts ...client.Option) (*client.Client, error) {
	if p.transport != nil {
		opts = append(opts, client.WithTransport(p.transport))
	}
	if n.usesTLSFiles() {
		config, err := n.tlsConfig()
		if err != nil {
			return nil, usage(c, "%s", err)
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
	api, err := client.New(n.Addr, opts...)
	switch {
	case errors.Is(err, client.ErrPlaintextToken):
		return nil, usage(c, "%s, or --allow-plaintext-token if something else encrypts the connection", errors.Unwrap(err))
	case err != nil && strings.Contains(err.Error(), "parse address"):
		return nil, usage(c, "--addr: %s", err)
	case err != nil:
		return nil, usage(c, "%s", errors.Unwrap(err))
	}
	return api, nil
}
