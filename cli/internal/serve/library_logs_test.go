package serve

import (
	"log"
	"log/slog"
	"strings"
	"testing"

	"google.golang.org/grpc/grpclog"
)

func TestLibrariesLogThroughTheNodesLog(t *testing.T) {
	var out strings.Builder
	release := captureLibraryLogs(slog.New(slog.NewTextHandler(&out, nil)))
	log.Print("unsolicited response")
	grpclog.Error("too many pings")
	release()
	for _, want := range []string{`unsolicited response" component=log`, `too many pings" component=grpc`} {
		if strings.Count(out.String(), want) != 1 {
			t.Errorf("the log does not have %s once:\n%s", want, &out)
		}
	}
}
