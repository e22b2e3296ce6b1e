package identity

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"

	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

// pipeTimeout bounds the wait for a file that is a pipe.
const pipeTimeout = 30 * time.Second

var errTooLarge = errors.New("check that it is the right file")

// readText reads a file of at most limit bytes. A file that starts with a byte order mark is decoded as UTF-8 or UTF-16.
func readText(path string, limit int) (string, error) {
	// Without O_NONBLOCK, opening a named pipe waits for a writer indefinitely.
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return "", err // names the path
	}
	defer file.Close()
	_ = file.SetReadDeadline(time.Now().Add(pipeTimeout)) // regular files do not support one
	raw, err := io.ReadAll(io.LimitReader(file, int64(limit)+1))
	if err != nil {
		return "", err
	}
	if len(raw) > limit {
		return "", fmt.Errorf("%s has more than %d bytes; %w", path, limit, errTooLarge)
	}
	text, err := usertext.Decode(raw)
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	return string(text), nil
}
