package objstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

// memoryS3 is an S3 server for one object, without a network. fault sees every request and decides whether to serve it.
type memoryS3 struct {
	object, parts []byte
	fault         s3Fault
}

type s3Fault func(operation string, serve func() *http.Response) (*http.Response, error)

func s3Response(status int, body string) *http.Response {
	w := httptest.NewRecorder()
	w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
	w.Header().Set("Content-Length", fmt.Sprint(len(body)))
	w.WriteHeader(status)
	res := w.Result()
	res.Body = io.NopCloser(strings.NewReader(body))
	return res
}

func s3Error(status int, code string) *http.Response {
	return s3Response(status, "<Error><Code>"+code+"</Code><Message>"+code+"</Message></Error>")
}

func (s *memoryS3) RoundTrip(r *http.Request) (*http.Response, error) {
	operation := r.Method
	for _, parameter := range []string{"location", "list-type", "uploads", "uploadId"} {
		if r.URL.Query().Has(parameter) {
			operation += " " + parameter
		}
	}
	for _, unportable := range []string{"X-Amz-Checksum", "X-Amz-Trailer", "Expect", "Accept-Encoding", "x-id"} {
		if strings.Contains(fmt.Sprint(r.URL, r.Header), unportable) {
			return s3Error(http.StatusBadRequest, unportable), nil
		}
	}
	return s.fault(operation, func() *http.Response { return s.serve(operation, r) })
}

func (s *memoryS3) serve(operation string, r *http.Request) *http.Response {
	switch operation {
	case "POST uploads":
		return s3Response(http.StatusOK, "<Result><UploadId>1</UploadId></Result>")
	case "PUT uploadId":
		part, _ := io.ReadAll(r.Body)
		s.parts = append(s.parts, part...)
	case "POST uploadId":
		if s.parts == nil {
			return s3Error(http.StatusNotFound, "NoSuchUpload")
		}
		s.object, s.parts = s.parts, nil
		return s3Response(http.StatusOK, "<Result><Bucket>backups</Bucket></Result>")
	case "GET location":
		return s3Response(http.StatusOK, "<LocationConstraint/>")
	case "GET list-type":
		return s3Response(http.StatusOK, "<Result><IsTruncated>false</IsTruncated></Result>")
	case "GET":
		return s3Response(http.StatusOK, string(s.object))
	case "HEAD":
		res := s3Response(http.StatusOK, string(s.object))
		res.Body = http.NoBody
		return res
	case "DELETE", "DELETE uploadId":
		return s3Response(http.StatusNoContent, "")
	}
	return s3Response(http.StatusOK, "")
}

// useFaultyBucket makes every kind of request that a backup does, and returns the first error.
func useFaultyBucket(ctx context.Context, t *testing.T, fault s3Fault) error {
	b, err := bucketBehind(S3Options{Endpoint: "127.0.0.1"}, &memoryS3{fault: fault})
	must(t, err)
	content := make([]byte, partBytes+1)
	if _, err := b.IsEmpty(ctx); err != nil {
		return err
	}
	if _, err := b.List(ctx, "folder"); err != nil {
		return err
	}
	if err := b.Create(ctx, "marker", []byte("marker")); err != nil {
		return err
	}
	if err := b.Put(ctx, "file", writing(content)); err != nil {
		return err
	}
	if read, err := ReadFile(ctx, b, "file", len(content)); err != nil || !bytes.Equal(read, content) {
		return fmt.Errorf("read %d bytes: %v", len(read), err)
	}
	return b.Remove(ctx, "file")
}

func cutResponse() (*http.Response, error) {
	res := s3Response(http.StatusOK, "")
	res.Body = io.NopCloser(iotest.ErrReader(io.ErrUnexpectedEOF))
	return res, nil
}

func TestEveryS3RequestOutlastsAnOutage(t *testing.T) {
	useAccessKey(t)
	for name, c := range map[string]struct {
		only string
		fail func() (*http.Response, error)
	}{
		"503":               {"", func() (*http.Response, error) { return s3Response(http.StatusServiceUnavailable, ""), nil }},
		"no response":       {"", func() (*http.Response, error) { return nil, io.EOF }},
		"cut download":      {"GET", cutResponse},
		"cut list":          {"GET list-type", func() (*http.Response, error) { return s3Response(http.StatusOK, "<R><Name>b</Name><C"), nil }},
		"nothing after 200": {"POST uploadId", func() (*http.Response, error) { return s3Response(http.StatusOK, ""), nil }},
		"error after 200":   {"POST uploadId", func() (*http.Response, error) { return s3Error(http.StatusOK, "InternalError"), nil }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := map[string]time.Time{}
				err := useFaultyBucket(t.Context(), t, func(operation string, serve func() *http.Response) (*http.Response, error) {
					if began[operation].IsZero() {
						began[operation] = time.Now()
					}
					// The lookup of the region is part of the first listing, so both share one outage.
					began["GET list-type"] = began["GET location"]
					if (c.only == "" || c.only == operation) && time.Since(began[operation]) < 2*time.Minute {
						return c.fail()
					}
					return serve(), nil
				})
				if err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestAnUploadWhoseLastResponseIsLostSucceedsOnlyIfItIsStored(t *testing.T) {
	useAccessKey(t)
	for _, stored := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			err := useFaultyBucket(t.Context(), t, func(operation string, serve func() *http.Response) (*http.Response, error) {
				if operation == "POST uploadId" && !stored {
					return s3Error(http.StatusNotFound, "NoSuchUpload"), nil
				}
				res := serve()
				if operation == "POST uploadId" && res.StatusCode == http.StatusOK {
					return nil, io.EOF
				}
				return res, nil
			})
			if stored && err != nil || !stored && !strings.Contains(fmt.Sprint(err), "NoSuchUpload") {
				t.Errorf("stored %t: %v", stored, err)
			}
		})
	}
}

func TestAListIsCompleteOrFails(t *testing.T) {
	useAccessKey(t)
	const first = "<R><IsTruncated>true</IsTruncated><Contents><Key>c</Key><Size>3</Size></Contents>"
	const second = "<R><IsTruncated>false</IsTruncated><CommonPrefixes><Prefix>a/</Prefix></CommonPrefixes></R>"
	for page, want := range map[string]string{
		first + "<NextContinuationToken>a+b c</NextContinuationToken></R>": "[{a 0 true} {c 3 false}] <nil>",
		first + "</R>": "incomplete", "": "incomplete", "<html></html>": "incomplete",
	} {
		b, err := bucketBehind(S3Options{Region: "us-west-2"}, roundTripper(func(r *http.Request) (*http.Response, error) {
			if r.URL.Query().Get("continuation-token") == "a+b c" {
				return s3Response(http.StatusOK, second), nil
			}
			return s3Response(http.StatusOK, page), nil
		}))
		must(t, err)
		if got := fmt.Sprint(b.List(t.Context(), "")); !strings.Contains(got, want) {
			t.Errorf("%q is listed as %s", page, got)
		}
	}
}

func TestS3RetriesEnd(t *testing.T) {
	useAccessKey(t)
	for name, c := range map[string]struct {
		status        int
		timeout, most time.Duration
	}{
		"after a long outage": {http.StatusServiceUnavailable, time.Hour, 3 * time.Minute},
		"with the context":    {http.StatusServiceUnavailable, time.Minute, time.Minute},
		"at a refusal":        {http.StatusForbidden, time.Hour, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
			defer cancel()
			began := time.Now()
			err := useFaultyBucket(ctx, t, func(string, func() *http.Response) (*http.Response, error) { return s3Error(c.status, "No"), nil })
			if err == nil || time.Since(began) > c.most || ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
				t.Errorf("%s: %v after %s", name, err, time.Since(began))
			}
		})
	}
}
