package client_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// abandonedCreates is a transport whose caller gives up on each create once the server has applied it.
type abandonedCreates struct{ giveUp context.CancelFunc }

func (a abandonedCreates) Do(r *http.Request) (*http.Response, error) {
	res, err := http.DefaultClient.Do(r)
	if err != nil || r.URL.Path != carillonv1connect.JobServiceCreateJobProcedure {
		return res, err
	}
	a.giveUp()
	return nil, errors.Join(context.Canceled, res.Body.Close())
}

func TestAnAmbiguousCreateNamesWhatFindsItsJob(t *testing.T) {
	srv := clienttest.Start(t)
	for name, call := range map[string]func(context.Context, *client.Client) error{
		"Create": func(ctx context.Context, c *client.Client) error {
			_, err := c.Create(ctx, client.Job{})
			return err
		},
		"CreateAndWait": func(ctx context.Context, c *client.Client) error {
			_, _, err := c.CreateAndWait(ctx, client.Job{}.Request())
			return err
		},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c, err := client.New(srv.Addr, client.WithTransport(abandonedCreates{cancel}))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		err = call(ctx, c)
		ambiguous, ok := errors.AsType[*client.AmbiguousCreateError](err)
		if !ok || !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), ambiguous.IdempotencyKey) {
			t.Fatalf("%s: %v", name, err)
		}
		other := client.Job{ID: ambiguous.JobID, IdempotencyKey: ambiguous.IdempotencyKey, Payload: []byte("other")}
		_, err = srv.Client().Create(t.Context(), other)
		if !errors.Is(err, client.ErrAlreadyExists) || errors.As(err, &ambiguous) {
			t.Errorf("%s: another job with the same identity: %v", name, err)
		}
	}
}
