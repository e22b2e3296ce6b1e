package dburl

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
)

// renewing is a connector that outlives its credentials. When a connection fails, it reads the URL again, and with it the password
// and certificate files. It keeps the result only if that connects.
type renewing struct {
	// target is the first URL without its credentials.
	target  string
	reread  func() (string, error)
	build   func(rest string) (driver.Connector, error)
	current atomic.Pointer[driver.Connector]
}

func openRenewing(rest string, reread func() (string, error), build func(rest string) (driver.Connector, error)) (*sql.DB, error) {
	first, err := build(rest)
	if err != nil {
		return nil, err
	}
	r := &renewing{target: withoutCredentials(rest), reread: reread, build: build}
	r.current.Store(&first)
	return sql.OpenDB(r), nil
}

// Driver implements driver.Connector.
func (r *renewing) Driver() driver.Driver { return (*r.current.Load()).Driver() }

// Connect implements driver.Connector.
func (r *renewing) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := (*r.current.Load()).Connect(ctx)
	if err == nil || ctx.Err() != nil {
		return conn, err
	}
	renewed, renewErr := r.renew()
	if renewErr != nil {
		return nil, fmt.Errorf("%w; the credentials could not be renewed: %v", err, renewErr)
	}
	if conn, err = renewed.Connect(ctx); err == nil {
		r.current.Store(&renewed)
	}
	return conn, err
}

func (r *renewing) renew() (driver.Connector, error) {
	text, err := r.reread()
	if err != nil {
		return nil, err
	}
	_, rest, _ := strings.Cut(text, ":")
	// With connections to two databases in one pool, a relay could read rows in one and delete them in the other.
	if withoutCredentials(rest) != r.target {
		return nil, errors.New("more than the user and password have changed in the database URL; restart to use it")
	}
	return r.build(rest)
}

// withoutCredentials returns "" for a malformed URL.
func withoutCredentials(rest string) string {
	u, host, err := parse(rest)
	if err != nil {
		return ""
	}
	query := u.Query()
	query.Del("user")
	query.Del("password")
	return host + u.Path + "?" + query.Encode()
}
