package notify

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
)

type panickingDestination struct{}

func (panickingDestination) Send(context.Context, *Message) error { panic("broken") }

func TestAPanickingDestinationIsReportedAndKeepsItsMessage(t *testing.T) {
	n, err := New(nil, Config{
		Consumer: "ops", Destination: panickingDestination{}, StateDir: t.TempDir(), ConsoleURL: "http://localhost", Logger: slog.New(slog.DiscardHandler),
	})
	check(t, err)
	n.incidents.addGap(time.Now())
	for range 2 {
		if n.deliverDue(t.Context()) == nil || n.Err() == nil {
			t.Fatal("the panic was not reported")
		}
	}
}

func TestIncidentsThatAQuarantineRefusesStayUnsaved(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusBadRequest)
		_, _ = io.WriteString(w, `{"code":"failed_precondition","message":"the cluster was restored from a backup and is in quarantine"}`)
	}))
	defer server.Close()
	c, err := client.New(server.URL, client.WithTransport(testnet.SkipVersionCheck(server.Client())))
	check(t, err)
	defer c.Close()
	state := &incidents{changed: true}
	err = newSharedStore(c, Config{Consumer: "ops", Sharing: &Sharing{}}, slog.New(slog.DiscardHandler)).save(t.Context(), state, false)
	if err == nil || !strings.Contains(err.Error(), "quarantine") || !state.changed {
		t.Errorf("the save returned %v, and changed is %t", err, state.changed)
	}
}
