package httpserver

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// sendChunked sends a request with the given encoded body before it reads the response. It also returns the rest of the connection.
func sendChunked(t *testing.T, handler http.HandlerFunc, body string) (*http.Response, *bufio.Reader) {
	t.Helper()
	server := httptest.NewServer(Limit(handler, 1<<20))
	t.Cleanup(server.Close)
	conn, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if _, err := io.WriteString(conn, "POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n"+body); err != nil {
		t.Fatal(err)
	}
	rest := bufio.NewReader(conn)
	response, err := http.ReadResponse(rest, nil)
	if err != nil {
		t.Fatal(err)
	}
	return response, rest
}

func TestALargeChunkedBodyIsDrainedHoweverTheHandlerResponds(t *testing.T) {
	const size = 32 << 20
	body := fmt.Sprintf("%x\r\n%s\r\n0\r\n\r\n", size, strings.Repeat("x", size))
	for name, handler := range map[string]http.HandlerFunc{
		"nothing":     func(http.ResponseWriter, *http.Request) {},
		"a status":    func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusOK) },
		"a flush":     func(w http.ResponseWriter, _ *http.Request) { w.(http.Flusher).Flush() },
		"a long body": func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, 8<<10)) },
	} {
		t.Run(name, func(t *testing.T) {
			if response, _ := sendChunked(t, handler, body); response.StatusCode != http.StatusOK {
				t.Errorf("the status is %d", response.StatusCode)
			}
		})
	}
}

func TestTheBytesAfterAMalformedTrailerAreNotServedAsARequest(t *testing.T) {
	refuse := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadRequest) }
	response, rest := sendChunked(t, refuse, "1\r\na\r\n0\r\nbad trailer\r\nGET /next HTTP/1.1\r\nHost: h\r\n\r\n")
	io.Copy(io.Discard, response.Body)
	if next, err := http.ReadResponse(rest, nil); err == nil {
		t.Errorf("a second response has the status %d", next.StatusCode)
	}
}

func TestAChunkedBodyThatWasReadKeepsItsConnection(t *testing.T) {
	read := func(_ http.ResponseWriter, r *http.Request) { io.Copy(io.Discard, r.Body) }
	if response, _ := sendChunked(t, read, "1\r\na\r\n0\r\n\r\n"); response.Close {
		t.Error("the response closes the connection")
	}
}
