package launch

import (
	"bytes"
	"io"
	"net/http"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// AnyRelease is a transport that reports the current API revision for every server, so that the Go client also calls one that is older
// than 0.6.0. It is for the tests and comparisons that run a released binary. They must use only the fields that the release knows.
type AnyRelease struct{ Next http.RoundTripper }

// RoundTrip implements [http.RoundTripper].
func (a AnyRelease) RoundTrip(req *http.Request) (*http.Response, error) {
	res, err := a.Next.RoundTrip(req)
	if err != nil || res.StatusCode != http.StatusOK || !strings.HasSuffix(req.URL.Path, "/GetClock") {
		return res, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		return nil, err
	}
	// The last occurrence of a field in a binary message wins.
	body, err = proto.MarshalOptions{}.MarshalAppend(body, &carillonv1.GetClockResponse{ApiRevision: callspec.Revision})
	if err != nil {
		return nil, err
	}
	res.Header.Del("Content-Length")
	res.Body, res.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	return res, nil
}
