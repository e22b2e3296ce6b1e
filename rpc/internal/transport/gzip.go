package transport

import (
	"compress/gzip"
	"errors"
	"io"

	"connectrpc.com/connect"
)

// maxGzipRatio is the most by which DEFLATE can expand its input.
const maxGzipRatio = 1032

var errInflateStopped = errors.New("decompression stopped at the limit")

// withMaxBytes limits a handler's request messages to maxBytes, before and after decompression.
//
// connect.WithReadMaxBytes alone bounds only memory: Connect decompresses the rest of an oversized message to report its size.
func withMaxBytes(maxBytes int) connect.HandlerOption {
	return connect.WithHandlerOptions(
		connect.WithReadMaxBytes(maxBytes),
		connect.WithCompression("gzip",
			func() connect.Decompressor { return &boundedGzip{maxBytes: maxBytes} },
			func() connect.Compressor { return gzip.NewWriter(io.Discard) },
		),
	)
}

// boundedGzip decompresses one byte more than maxBytes, by which Connect knows that a message is too large, and then fails.
type boundedGzip struct {
	reader   gzip.Reader
	maxBytes int
	left     int
}

func (g *boundedGzip) Reset(r io.Reader) error {
	g.left = g.maxBytes + 1
	return g.reader.Reset(r)
}

func (g *boundedGzip) Read(p []byte) (int, error) {
	if g.left == 0 {
		return 0, errInflateStopped
	}
	n, err := g.reader.Read(p[:min(len(p), g.left)])
	g.left -= n
	return n, err
}

func (g *boundedGzip) Close() error { return g.reader.Close() }
