package command

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"unicode/utf8"

	"github.com/carillon-scheduler/carillon/client"
)

// itemLine is one line of CARILLON_ITEMS_FILE. A whole result is a string, so that its type does not depend on what a program printed.
type itemLine struct {
	Step      string          `json:"step"`
	Index     uint32          `json:"index"`
	Value     json.RawMessage `json:"value"`
	Succeeded bool            `json:"succeeded"`
	// Result is nil if it was not stored whole, and ResultError then says why.
	Result      *string `json:"result"`
	ResultError string  `json:"resultError,omitempty"`
	// ResultBase64 replaces a Result that is not UTF-8.
	ResultBase64 []byte `json:"resultBase64,omitempty"`
	Error        string `json:"error"`
}

// saveItems writes the items of e's ancestors to a temporary file, because a program has neither the worker's credentials nor its lease.
func saveItems(ctx context.Context, e *client.Execution, ancestors []string) (path string, err error) {
	file, err := os.CreateTemp("", "carillon-items-*.jsonl")
	if err != nil {
		return "", err
	}
	buffer := bufio.NewWriter(file)
	if err := errors.Join(writeItems(ctx, buffer, e, ancestors), buffer.Flush(), file.Close()); err != nil {
		return "", errors.Join(err, os.Remove(file.Name()))
	}
	return file.Name(), nil
}

func writeItems(ctx context.Context, w io.Writer, e *client.Execution, ancestors []string) error {
	encoder := json.NewEncoder(w)
	encoder.SetEscapeHTML(false)
	for _, step := range ancestors {
		for item, err := range e.Items(ctx, step) {
			line := itemLine{Step: step, Index: item.Index, Value: item.Value, Succeeded: item.Succeeded, Error: item.Error}
			switch {
			case errors.Is(err, client.ErrResultTruncated), errors.Is(err, client.ErrResultUnavailable):
				line.ResultError = err.Error()
			case err != nil:
				return err
			case utf8.Valid(item.Result):
				line.Result = new(string(item.Result))
			default:
				line.Result, line.ResultBase64 = new(""), item.Result
			}
			if err := encoder.Encode(line); err != nil {
				return err
			}
		}
	}
	return nil
}
