package objstore

import (
	"context"
	"crypto/tls"
	"encoding/xml"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/minio/minio-go/v7"
)

const (
	// retryPeriod is how long a request is repeated after its first failure.
	retryPeriod     = 2 * time.Minute
	firstRetryDelay = 250 * time.Millisecond
	maxRetryDelay   = 5 * time.Second
)

// retry repeats a request while it fails temporarily. The client library's own retries last only seconds, and cover neither the
// lookup of the bucket's region nor a response that breaks off.
func (b *bucket) retry(ctx context.Context, request func() error) error {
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

// temporaryCodes are the temporary errors of S3 that can come with a status of 200, 400 or 409.
var temporaryCodes = []string{"InternalError", "ServiceUnavailable", "SlowDown", "RequestTimeout", "OperationAborted", "ConditionalRequestConflict"}

func isTemporary(err error) bool {
	var (
		s3         minio.ErrorResponse
		sts        interface{ HTTPStatusCode() int }
		lookup     *net.DNSError
		unverified *tls.CertificateVerificationError
		request    *url.Error
		network    *net.OpError
		truncated  *xml.SyntaxError
	)
	switch {
	case errors.As(err, &s3):
		return isTemporaryStatus(s3.StatusCode) || slices.Contains(temporaryCodes, s3.Code)
	case errors.As(err, &sts) && sts.HTTPStatusCode() != 0:
		return isTemporaryStatus(sts.HTTPStatusCode())
	case errors.As(err, &lookup):
		return !lookup.IsNotFound
	case errors.As(err, &unverified), errors.Is(err, http.ErrSchemeMismatch):
		return false
	}
	return errors.As(err, &request) || errors.As(err, &network) || errors.As(err, &truncated) ||
		errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

func isTemporaryStatus(status int) bool {
	return status == http.StatusRequestTimeout || status == http.StatusTooManyRequests ||
		status >= http.StatusInternalServerError && status != http.StatusNotImplemented && status != http.StatusInsufficientStorage
}
