package objstore

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"
)

const (
	// retryPeriod is how long a request is repeated after its first failure.
	retryPeriod     = 2 * time.Minute
	firstRetryDelay = 250 * time.Millisecond
	maxRetryDelay   = 5 * time.Second
)

// operation is a method of the S3 client.
type operation[In, Out any] func(*s3.Client, context.Context, In, ...func(*s3.Options)) (Out, error)

// send is retry for one operation without a body.
func send[In, Out any](ctx context.Context, b *bucket, op operation[In, Out], in In) (out Out, err error) {
	err = b.retry(ctx, func(client *s3.Client) (err error) {
		out, err = op(client, ctx, in)
		return err
	})
	return out, err
}

// retry repeats a request while it fails temporarily. The SDK's own retries are off: they are counted instead of timed, and do not
// cover a download that breaks off.
func (b *bucket) retry(ctx context.Context, with func(*s3.Client) error) error {
	request := func() error {
		client, err := b.client.inRegionOf(ctx, b.name)
		if err != nil {
			return err
		}
		return with(client)
	}
	err := request()
	deadline := time.Now().Add(retryPeriod)
	for delay, last := firstRetryDelay, false; isTemporary(err) && ctx.Err() == nil && !last; delay = min(2*delay, maxRetryDelay) {
		if delay == firstRetryDelay && b.warn != nil {
			b.warn("%v; retrying for up to %.0f minutes", b.explain(ctx, err), retryPeriod.Minutes())
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(delay):
		}
		last = time.Now().After(deadline)
		err = request()
	}
	return err
}

// temporaryCodes are the temporary errors of S3 that can come with a status of 400 or 409.
var temporaryCodes = []string{"SlowDown", "RequestTimeout", "OperationAborted", "ConditionalRequestConflict"}

// response is the part of an error that S3 has sent. Status and code are zero for other errors, such as those of credential services.
type response struct {
	status     int
	code, text string
}

type statusError interface {
	error
	HTTPStatusCode() int
}

func responseOf(err error) (r response) {
	if err == nil {
		return r
	}
	r.text = err.Error()
	if _, isS3 := errors.AsType[s3.ResponseError](err); !isS3 {
		return r
	}
	if status, ok := errors.AsType[statusError](err); ok {
		r.status = status.HTTPStatusCode()
	}
	if api, ok := errors.AsType[smithy.APIError](err); ok {
		r.code, r.text = api.ErrorCode(), api.ErrorCode()+": "+api.ErrorMessage()
	} else if request, ok := errors.AsType[*url.Error](err); ok {
		r.text = request.Error()
	}
	// For a response without a code, as from a proxy, the SDK uses the name of its status.
	switch call, _ := errors.AsType[*smithy.OperationError](err); {
	case r.code == "Forbidden":
		r.code = "AccessDenied"
	case r.code == "NotFound" && slices.Contains([]string{"GetObject", "DeleteObject"}, call.Operation()):
		r.code = "NoSuchKey"
	case r.code == "NotFound":
		r.code = "NoSuchBucket"
	}
	return r
}

func isTemporary(err error) bool {
	var (
		status     statusError
		lookup     *net.DNSError
		unverified *tls.CertificateVerificationError
		request    *url.Error
		network    *net.OpError
	)
	switch r := responseOf(err); {
	case r.status == http.StatusOK, slices.Contains(temporaryCodes, r.code): // a successful response has broken off
		return true
	case errors.As(err, &status) && status.HTTPStatusCode() != 0:
		return isTemporaryStatus(status.HTTPStatusCode())
	case errors.As(err, &lookup):
		return !lookup.IsNotFound
	case errors.As(err, &unverified), errors.Is(err, http.ErrSchemeMismatch):
		return false
	}
	return errors.As(err, &request) || errors.As(err, &network) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

func isTemporaryStatus(status int) bool {
	return status == http.StatusRequestTimeout || status == http.StatusTooManyRequests ||
		status >= http.StatusInternalServerError && status != http.StatusNotImplemented && status != http.StatusInsufficientStorage
}
