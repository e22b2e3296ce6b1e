package dburl

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

// startLoginServer returns the address of a server that speaks enough of PostgreSQL's protocol to accept only the password "new".
func startLoginServer(t *testing.T) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(func() { listener.Close(); running.Wait() })
	running.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			running.Go(func() { serveLogin(conn) })
		}
	})
	return listener.Addr().String()
}

func serveLogin(conn net.Conn) {
	defer conn.Close()
	b := pgproto3.NewBackend(conn, conn)
	for message, err := b.ReceiveStartupMessage(); err == nil; message, err = b.Receive() {
		switch m := message.(type) {
		case *pgproto3.StartupMessage:
			b.Send(&pgproto3.AuthenticationCleartextPassword{})
		case *pgproto3.PasswordMessage:
			if m.Password != "new" {
				b.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "28P01", Message: "expired"})
				break
			}
			b.Send(&pgproto3.AuthenticationOk{})
			b.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		case *pgproto3.Query: // whether the server is read-only
			b.Send(&pgproto3.RowDescription{Fields: make([]pgproto3.FieldDescription, 1)})
			b.Send(&pgproto3.DataRow{Values: [][]byte{[]byte("off")}})
			b.Send(&pgproto3.CommandComplete{})
			b.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		default:
			return
		}
		_ = b.Flush() // the next read fails too
	}
}

func TestRenewedCredentialsAreReadForTheSameDatabase(t *testing.T) {
	t.Setenv("PGPASSWORD", "")
	t.Setenv("PGPASSFILE", filepath.Join(t.TempDir(), "passwords"))
	address := startLoginServer(t)
	url := func(user, database string) string {
		return "postgres://" + user + "@" + address + "/" + database + "?sslmode=disable"
	}
	for _, tc := range []struct{ first, renewed, passwords, want string }{
		{url("app:old", "shop"), url("app:old", "shop"), "", "expired"},
		{url("app:old", "shop"), url("app2:new", "shop"), "", "<nil>"},
		{url("app:old", "shop"), url("app:new", "other"), "", "restart to use it"},
		{url("app:new", "shop"), "half written", "", "<nil>"},
		{url("app", "shop"), url("app", "shop"), "*:*:*:app:new", "<nil>"},
	} {
		db, _, err := OpenRenewable(tc.first, func() (string, error) { return tc.renewed, nil })
		if err := errors.Join(err, os.WriteFile(os.Getenv("PGPASSFILE"), []byte(tc.passwords), 0o600)); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(db.Ping(), db.Close()); !strings.Contains(fmt.Sprint(err), tc.want) {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}
