package dburl

import (
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"net"
	"net/url"
	"os"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"
)

func postgresConnector(rest string) (driver.Connector, error) {
	config, err := postgresConfig(rest)
	if err != nil {
		return nil, err
	}
	writable := *config
	config.ValidateConnect, writable.ValidateConnect = nil, requireWritable
	return preferWritable{stdlib.GetConnector(writable), stdlib.GetConnector(*config)}, nil
}

func postgresConfig(rest string) (*pgx.ConnConfig, error) {
	u, host, err := parse(rest)
	if err != nil {
		return nil, err
	}
	// In libpq a plus sign is itself, but Python writes the spaces of options in that way.
	query, err := url.ParseQuery(strings.NewReplacer("=-c+", "=-c%20", "+-c+", "%20-c%20", "+", "%2B", ";", "%3B").Replace(u.RawQuery))
	if err != nil {
		return nil, errMalformed
	}
	translateToLibpq(query)
	if host == "" && !query.Has("host") && query.Has("hostaddr") {
		query["host"] = query["hostaddr"]
	}
	config, err := pgx.ParseConfig("postgres://" + u.User.String() + "@" + host + u.EscapedPath() + "?" + strings.ReplaceAll(query.Encode(), "+", "%20"))
	if err != nil { // the outer error quotes the URL
		return nil, invalid(cmp.Or(errors.Unwrap(err), errors.New("check its port and parameters")))
	}
	if err := applyLibpqParameters(&config.Config); err != nil {
		return nil, invalid(err)
	}
	// Few statements are repeated exactly, and connection poolers may not support prepared ones.
	config.DefaultQueryExecMode = pgx.QueryExecModeExec
	return config, nil
}

// translateToLibpq replaces the parameters of frameworks and other drivers.
func translateToLibpq(query url.Values) {
	take := func(name string) string {
		defer query.Del(name)
		return query.Get(name)
	}
	setDefault := func(name, value string) {
		if value != "" && !query.Has(name) {
			query.Set(name, value)
		}
	}
	if schema := take("schema"); schema != "" && schema != "public" { // poolers may refuse a search_path
		setDefault("search_path", pgx.Identifier{schema}.Sanitize())
	}
	setDefault("search_path", take("currentSchema"))
	setDefault("role", take("assume_role"))
	setDefault("connect_timeout", take("timeout"))

	ssl := strings.ToLower(take("ssl"))
	setDefault("sslmode", cmp.Or(map[string]string{"true": "require", "1": "require", "false": "disable", "0": "disable"}[ssl], ssl))
	needsTLS := take("requiressl") == "1" || ssl == "true"
	switch mode := query.Get("sslmode"); {
	case take("sslaccept") == "strict" && mode != "disable":
		query.Set("sslmode", "verify-full")
	case mode == "no-verify", needsTLS && !strings.HasPrefix(mode, "verify"):
		query.Set("sslmode", "require")
	}
	if !query.Has("sslkey") && !query.Has("sslrootcert") && !hasDefaultClientKey() { // in Prisma, sslcert verifies the server
		setDefault("sslrootcert", take("sslcert"))
	}

	var hosts, ports []string // SQLAlchemy repeats host=HOST:PORT
	for _, address := range query["host"] {
		if host, port, err := net.SplitHostPort(address); err == nil && !strings.HasPrefix(host, "/") {
			hosts, ports = append(hosts, host), append(ports, port)
		}
	}
	if len(hosts) > 0 && len(hosts) == len(query["host"]) {
		query.Set("host", strings.Join(hosts, ","))
		query.Set("port", strings.Join(ports, ","))
	}
}

func hasDefaultClientKey() bool {
	home, _ := os.UserHomeDir()
	_, err := os.Stat(cmp.Or(os.Getenv("PGSSLKEY"), home+"/.postgresql/postgresql.key"))
	return err == nil
}

var errReadOnly = errors.New("the server is read-only")

func requireWritable(ctx context.Context, conn *pgconn.PgConn) error {
	if err := pgconn.ValidateConnectTargetSessionAttrsReadWrite(ctx, conn); err != nil {
		return errors.Join(errReadOnly, err)
	}
	return nil
}

// preferWritable connects to the primary among a URL's hosts and their addresses. Without one it connects to a standby, whose outbox
// can be listed, and where a relay waits. It replaces target_session_attrs.
type preferWritable struct {
	driver.Connector
	fallback driver.Connector
}

func (p preferWritable) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := p.Connector.Connect(ctx)
	if errors.Is(err, errReadOnly) {
		return p.fallback.Connect(ctx)
	}
	return conn, err
}
