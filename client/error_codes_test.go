package client

import (
	"context"
	"net"
	"syscall"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
)

func TestAResetConnectionIsUnavailableRatherThanCanceled(t *testing.T) {
	for cause, want := range map[error]connect.Code{
		&net.OpError{Op: "read", Err: syscall.ECONNRESET}: connect.CodeUnavailable,
		&net.OpError{Op: "write", Err: syscall.EPIPE}:     connect.CodeUnavailable,
		context.Canceled: connect.CodeCanceled,
	} {
		if got := newError(rpcerror.Wrap(connect.CodeCanceled, cause)).Code; got != want {
			t.Errorf("%v has the code %v, want %v", cause, got, want)
		}
	}
}
