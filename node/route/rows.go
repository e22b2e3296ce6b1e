package route

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	"github.com/carillon-scheduler/carillon/internal/api/staleness"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1/clusterv1connect"
	"github.com/carillon-scheduler/carillon/shard"
)

// View calls fn once with a consistent snapshot of a shard, read from the first of stores that responds. Unless stale is
// set, the snapshot includes every write acknowledged before the call. Each read must complete within 2 s, and the whole
// call within 2 minutes. Errors are those of package shard, or the one that fn returns.
func (r *Router) View(ctx context.Context, shardID uint32, stale bool, stores []string, fn func(rows.Reader) error) error {
	var err error = &shard.Unavailable{Reason: fmt.Sprintf("no store with a replica of shard %d is known", shardID), RetryAfter: retryAfter}
	callerErr := ctx.Err
	for _, store := range stores {
		var p *peer
		if p, err = r.peer(store); err != nil {
			continue
		}
		opened := false
		var fnErr error
		err = p.callWithin(ctx, rowsTimeout, func(ctx context.Context, responding func()) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			watchdog := time.AfterFunc(attemptTimeout, cancel)
			defer watchdog.Stop()
			rows, err := openRows(ctx, p.client, watchdog, &clusterv1.RowsOpen{Store: store, Shard: shardID, Stale: stale})
			if err != nil {
				return err
			}
			opened, rows.callerErr = true, callerErr
			responding()
			// HTTP/2 ignores the context while it waits for the next request, so close the stream. Receive reports any
			// error.
			stop := context.AfterFunc(ctx, func() { _ = rows.stream.CloseSend() })
			defer stop()
			fnErr = fn(rows)
			return rows.close()
		})
		if err == nil {
			return fnErr
		}
		if opened || ctx.Err() != nil {
			break
		}
	}
	var unavailable *shard.Unavailable
	if errors.As(err, &unavailable) {
		return &shard.Unavailable{Reason: unavailable.Reason, RetryAfter: unavailable.RetryAfter} // a read is never ambiguous
	}
	return err
}

// remoteRows is an rows.Reader for a snapshot on another node. After an error, reads find nothing and close returns the error.
type remoteRows struct {
	stream clusterv1connect.NodeServiceRowsClientStream
	// watchdog cancels the call when no response has arrived for attemptTimeout.
	watchdog *time.Timer
	// callerErr is the Err method of the caller's context, which ends slightly before the call's own. It is nil until the
	// snapshot is open.
	callerErr func() error
	err       error
	age       staleness.Age
}

var _ rows.Reader = (*remoteRows)(nil)

func openRows(ctx context.Context, client clusterv1connect.NodeServiceClient, watchdog *time.Timer, open *clusterv1.RowsOpen) (*remoteRows, error) {
	stream, err := client.Rows(ctx)
	if err != nil {
		return nil, err
	}
	r := &remoteRows{stream: stream, watchdog: watchdog, age: staleness.Unknown}
	res := r.ask(&clusterv1.RowsRequest{Question: &clusterv1.RowsRequest_Open{Open: open}})
	if r.err != nil {
		return nil, errors.Join(r.err, r.stream.Close())
	}
	if res.StalenessNs != nil {
		r.age = staleness.Age{Duration: time.Duration(res.GetStalenessNs())}
	}
	return r, nil
}

// Staleness returns the age that the snapshot had when it was opened.
func (r *remoteRows) Staleness() staleness.Age { return r.age }

// ask sends one request and returns its response, or nil after an error.
func (r *remoteRows) ask(q *clusterv1.RowsRequest) *clusterv1.RowsResponse {
	if r.err == nil && r.callerErr != nil {
		r.err = r.callerErr()
	}
	if r.err != nil {
		return nil
	}
	// Send returns io.EOF when the call has ended, and Receive then returns the reason.
	if err := r.stream.Send(q); err != nil && !errors.Is(err, io.EOF) {
		r.err = err
		return nil
	}
	res, err := r.stream.Receive()
	if err != nil {
		r.err = err
		return nil
	}
	r.watchdog.Reset(attemptTimeout)
	return res
}

// Get returns the value of a row.
func (r *remoteRows) Get(key []byte) (value []byte, ok bool) {
	res := r.ask(&clusterv1.RowsRequest{Question: &clusterv1.RowsRequest_Get{Get: key}})
	if len(res.GetRows()) == 0 {
		return nil, false
	}
	return res.Rows[0].Value, true
}

// Scan calls fn for the rows in [start, end) in key order until it returns false; a nil end is the end of the shard.
func (r *remoteRows) Scan(start, end []byte, fn func(key, value []byte) bool) {
	if end != nil && bytes.Compare(start, end) >= 0 {
		return
	}
	for page := uint32(firstPage); ; page = min(2*page, maxPage) {
		res := r.ask(&clusterv1.RowsRequest{Question: &clusterv1.RowsRequest_Scan{
			Scan: &clusterv1.RowsScan{Start: start, End: end, Max: page},
		}})
		for _, row := range res.GetRows() {
			if !fn(row.Key, row.Value) {
				return
			}
		}
		if !res.GetMore() || len(res.Rows) == 0 {
			return
		}
		start = append(slices.Clone(res.Rows[len(res.Rows)-1].Key), 0)
	}
}

// close ends the call and returns its first error.
func (r *remoteRows) close() error {
	if r.err == nil {
		r.err = r.stream.CloseSend()
	}
	if r.err == nil {
		if _, err := r.stream.Receive(); !errors.Is(err, io.EOF) {
			r.err = err
		}
	}
	if err := r.stream.Close(); r.err == nil {
		r.err = err
	}
	return r.err
}

// serveRows serves a Rows stream. It ends the stream after rowsTimeout, or when the caller is idle for rowsIdleTimeout.
func serveRows(inner http.Handler, w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), rowsTimeout)
	defer cancel()
	r = r.WithContext(ctx)
	r.Body = rowsBody{r.Body, http.NewResponseController(w), time.Now().Add(rowsTimeout)}
	inner.ServeHTTP(w, r)
}

// rowsBody is the request body of a Rows stream. Every read has an idle timeout, and none lasts beyond end.
type rowsBody struct {
	io.ReadCloser
	call *http.ResponseController
	end  time.Time
}

func (q rowsBody) Read(p []byte) (int, error) {
	if err := q.call.SetReadDeadline(time.Now().Add(min(rowsIdleTimeout, time.Until(q.end)))); err != nil {
		return 0, fmt.Errorf("set the read deadline: %w", err)
	}
	return q.ReadCloser.Read(p)
}

// Rows implements the service.
func (s *server) Rows(ctx context.Context, stream clusterv1connect.NodeServiceRowsServerStream) error {
	first, err := stream.Receive()
	if err != nil {
		return err
	}
	open := first.GetOpen()
	if open == nil {
		return connect.NewError(connect.CodeInvalidArgument, "the first request must name the shard to open")
	}
	local, err := s.local(open.Store)
	if err != nil {
		return err
	}
	var callErr error
	err = local.View(ctx, open.Shard, open.Stale, shard.UnlessSealed(func(r rows.Reader) error {
		callErr = serveReads(r, stream)
		return nil
	}))
	if err != nil {
		return rpcerror.Wrap(rowsCode(err), err)
	}
	return callErr
}

// rowsCode maps a read error to a status code. Most map to Unavailable, because another replica may be able to serve the
// read.
func rowsCode(err error) connect.Code {
	switch {
	case errors.Is(err, context.Canceled):
		return connect.CodeCanceled
	case errors.Is(err, context.DeadlineExceeded):
		return connect.CodeDeadlineExceeded
	}
	return connect.CodeUnavailable
}

// serveReads responds to read requests until the caller closes the stream.
func serveReads(r rows.Reader, stream clusterv1connect.NodeServiceRowsServerStream) error {
	res := &clusterv1.RowsResponse{} // The first response confirms that the snapshot is open.
	if age := staleness.Of(r); !age.IsUnknown {
		res.StalenessNs = new(age.Duration.Nanoseconds())
	}
	for {
		if err := stream.Send(res); err != nil {
			return err
		}
		q, err := stream.Receive()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}
		switch ask := q.GetQuestion().(type) {
		case *clusterv1.RowsRequest_Get:
			res = rowOf(r, ask.Get)
		case *clusterv1.RowsRequest_Scan:
			res = pageOf(r, ask.Scan)
		default:
			return connect.NewError(connect.CodeInvalidArgument, "the request is neither a get nor a scan")
		}
	}
}

func rowOf(r rows.Reader, key []byte) *clusterv1.RowsResponse {
	res := &clusterv1.RowsResponse{}
	if value, ok := r.Get(key); ok {
		res.Rows = []*clusterv1.Row{{Key: key, Value: value}}
	}
	return res
}

func pageOf(r rows.Reader, scan *clusterv1.RowsScan) *clusterv1.RowsResponse {
	res := &clusterv1.RowsResponse{}
	end := scan.GetEnd()
	if len(end) == 0 {
		end = nil
	}
	most, size := int(min(max(scan.GetMax(), 1), maxPage)), 0
	r.Scan(scan.GetStart(), end, func(key, value []byte) bool {
		if len(res.Rows) == most || size > maxPageBytes {
			res.More = true
			return false
		}
		size += len(key) + len(value)
		res.Rows = append(res.Rows, &clusterv1.Row{Key: slices.Clone(key), Value: slices.Clone(value)})
		return true
	})
	return res
}
