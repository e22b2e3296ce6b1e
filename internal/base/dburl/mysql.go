package dburl

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"database/sql/driver"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"
)

// ignoredForMySQL are options of other drivers, in lower case. The tables are in utf8mb4, whichever character set the application uses.
var ignoredForMySQL = strings.Fields(`allowpublickeyretrieval auth_plugin binary_prefix bignumberstrings characterencoding charset collation
	datestrings decimalnumbers enablekeepalive encoding init_command local_infile multiplestatements program_name read_timeout
	servertimezone supportbignumbers timezone use_pure use_unicode useunicode waitforconnections write_timeout`)

func mysqlConnector(rest string) (driver.Connector, error) {
	u, host, err := parse(rest)
	if err != nil {
		return nil, err
	}
	query := u.Query()
	if query.Has("password") { // the driver would send it as a system variable
		return nil, errors.New("the database URL must give the password before the host, as in mysql://USER:PASSWORD@HOST/DATABASE")
	}
	maps.DeleteFunc(query, func(name string, _ []string) bool {
		return isFrameworkParameter(name) || slices.Contains(ignoredForMySQL, strings.ToLower(name))
	})
	if socket, _ := url.PathUnescape(host); strings.HasPrefix(socket, "/") {
		query.Set("socket", socket)
		host = ""
	}
	server, err := url.Parse("//" + host)
	if err != nil {
		return nil, errMalformed
	}
	address := net.JoinHostPort(cmp.Or(server.Hostname(), "localhost"), cmp.Or(server.Port(), "3306"))
	config, err := mysql.ParseDSN("tcp(" + address + ")/?" + query.Encode())
	if err != nil {
		return nil, invalid(err)
	}
	config.User, config.DBName, config.Logger = u.User.Username(), strings.TrimPrefix(u.Path, "/"), &mysql.NopLogger{}
	config.Passwd, _ = u.User.Password()
	if err := cmp.Or(applyMySQLTransport(config), applyMySQLTLS(config)); err != nil {
		return nil, invalid(err)
	}
	connector, err := mysql.NewConnector(config)
	if err != nil {
		return nil, invalid(err)
	}
	return connector, nil
}

func applyMySQLTransport(config *mysql.Config) (err error) {
	p := parameters(config.Params)
	if socket := p.take("socket", "unix_socket", "socketPath"); socket != "" {
		config.Net, config.Addr = "unix", strings.Trim(socket, "()")
	}
	if seconds := p.take("connect_timeout"); seconds != "" {
		if config.Timeout, err = time.ParseDuration(seconds + "s"); err != nil {
			return errors.New("connect_timeout must be a number of seconds")
		}
	}
	return nil
}

// applyMySQLTLS translates the TLS parameters of MySQL's own client, Python's drivers and Prisma.
func applyMySQLTLS(config *mysql.Config) error {
	p := parameters(config.Params)
	mode := strings.ToLower(p.take("ssl-mode", "ssl_mode", "sslmode", "sslMode", "sslaccept", "ssl"))
	ca, cert, key := p.take("ssl-ca", "ssl_ca", "sslca", "sslcert"), p.take("ssl-cert", "ssl_cert"), p.take("ssl-key", "ssl_key")
	for name := range p {
		if strings.HasPrefix(name, "ssl") {
			return unsupported(name)
		}
	}
	if mode+ca+cert+key == "" || slices.Contains([]string{"disabled", "disable", "false"}, mode) {
		return nil
	}
	if config.TLSConfig != "" {
		return errors.New("tls cannot be combined with parameters that begin with ssl")
	}
	config.TLS = new(tls.Config)
	switch mode {
	case "", "verify_identity", "strict", "true", `{"rejectunauthorized":true}`:
	case "verify_ca", "required", "require", "preferred", "accept_invalid_certs":
		config.TLS.InsecureSkipVerify, config.AllowFallbackToPlaintext = true, mode == "preferred"
	default:
		return errors.New("ssl-mode must be DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY")
	}
	if err := loadCertificates(config.TLS, ca, cert, key); err != nil {
		return err
	}
	if mode == "verify_ca" || ca != "" && mode != "accept_invalid_certs" {
		config.TLS.VerifyConnection = verifyIssuer(config.TLS.RootCAs)
	}
	return nil
}

func loadCertificates(config *tls.Config, ca, cert, key string) error {
	if ca != "" {
		pem, err := os.ReadFile(ca)
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(pem) {
			return cmp.Or(err, fmt.Errorf("%s has no PEM certificate", ca))
		}
	}
	if cert != "" || key != "" {
		pair, err := tls.LoadX509KeyPair(cert, cmp.Or(key, cert))
		if err != nil {
			return fmt.Errorf("ssl-cert and ssl-key: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return nil
}

// verifyIssuer checks a server's certificate, but not its name.
func verifyIssuer(roots *x509.CertPool) func(tls.ConnectionState) error {
	return func(state tls.ConnectionState) error {
		options := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool()}
		for _, cert := range state.PeerCertificates[1:] {
			options.Intermediates.AddCert(cert)
		}
		_, err := state.PeerCertificates[0].Verify(options)
		return err
	}
}
