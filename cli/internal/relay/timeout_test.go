package relay

import (
	"context"
	"errors"
	"net/http"
	"testing"

	"github.com/carillon-scheduler/carillon/client"
)

func TestAttemptTimeoutAbortsTheRequest(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	aborted := make(chan struct{})
	url := receiver(t, func(_ http.ResponseWriter, r *http.Request) {
		cancel(client.ErrAttemptTimeout)
		<-r.Context().Done()
		close(aborted)
	})
	_, err := to(t, url, nil).Handle(ctx, &client.Execution{})
	if !errors.Is(err, client.ErrAttemptTimeout) || err.Error() != "attempt timed out: no complete response" {
		t.Errorf("error %v", err)
	}
	<-aborted
}
