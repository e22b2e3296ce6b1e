package client_test

import (
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/client"
)

func TestAnErrorPrintsItsCodeOnce(t *testing.T) {
	for message, want := range map[string]string{
		"unavailable: no leader": "unavailable: no leader",
		"unavailable":            "unavailable",
		"unavailable shard":      "unavailable: unavailable shard",
	} {
		if got := (&client.Error{Code: connect.CodeUnavailable, Message: message}).Error(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
