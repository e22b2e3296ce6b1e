package serve

import (
	"context"
	"io"
	"log"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc/grpclog"
)

// libraryLogger receives the lines of the libraries that have a global logger, while a node runs. They would write to standard error
// directly, some of them with a connection's lock held, and so block the node along with the reader of its log.
var libraryLogger atomic.Pointer[slog.Logger]

// gRPC's logger can be replaced only before its first use. The variable has the meaning that gRPC gives it.
func init() {
	info, warnings, errs := io.Discard, io.Discard, io.Discard
	switch strings.ToLower(os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL")) {
	case "info":
		info = libraryLog("grpc")
	case "warning":
		warnings = libraryLog("grpc")
	case "error", "":
		errs = libraryLog("grpc")
	}
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(info, warnings, errs))
}

// libraryLog is the log of the named library. It goes to libraryLogger, or to standard error if there is none.
type libraryLog string

func (name libraryLog) Write(line []byte) (int, error) {
	logger := libraryLogger.Load()
	if logger == nil {
		return os.Stderr.Write(line)
	}
	logger.Log(context.Background(), slog.LevelWarn, strings.TrimSpace(string(line)), "component", string(name))
	return len(line), nil
}

// captureLibraryLogs sends the logs of gRPC and of package log, which net/http's clients use, to logger until release is called.
func captureLibraryLogs(logger *slog.Logger) (release func()) {
	libraryLogger.Store(logger)
	log.SetOutput(libraryLog("log"))
	return func() { libraryLogger.CompareAndSwap(logger, nil) }
}
