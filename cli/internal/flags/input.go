package flags

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
)

// defaultInputTimeout is long enough for a pipe whose writer runs a slow query first.
const defaultInputTimeout = 10 * time.Minute

// InputTimeout belongs to commands that read files and have no overall timeout.
var InputTimeout = Flag{
	Name: "input-timeout", Usage: "Fail if a file or pipe delivers no data for this `DURATION`; 0 means no timeout", value: defaultInputTimeout,
	check: func(c *cli.Context) error {
		if d := c.Duration("input-timeout"); d < 0 {
			return exit.Usagef(c, "--input-timeout must not be negative, is %s", d)
		}
		return nil
	},
}

// WithInputRemedy adds the remedy to an error that --input-timeout has caused.
func WithInputRemedy(err error) error {
	if errors.Is(err, input.ErrIdle) {
		return fmt.Errorf("%w; check the program that writes it, or raise --input-timeout", err)
	}
	return err
}

// maxPayloadFile bounds how much of a payload file is read. The server enforces and reports its own, lower limit.
const maxPayloadFile = 2 << 20

// ReadPayload reads --payload, --payload-json or --payload-file. It returns no bytes if none is set.
func ReadPayload(c *cli.Context) ([]byte, error) {
	if c.IsSet("payload") && c.IsSet("payload-file") {
		return nil, exit.Usagef(c, "--payload and --payload-file cannot be used together")
	}
	if c.IsSet("payload-json") {
		return jsonPayload(c)
	}
	if !c.IsSet("payload-file") {
		return []byte(c.String("payload")), nil
	}
	name := c.String("payload-file")
	body, err := input.Opener{Stdin: c.App.Reader, Idle: c.Duration("timeout")}.ReadAll(c.Context, name, maxPayloadFile)
	switch {
	case errors.Is(err, input.ErrTooLong):
		return nil, exit.Usagef(c, "--payload-file: %s is longer than %d bytes", name, maxPayloadFile)
	case errors.Is(err, input.ErrIdle):
		return nil, fmt.Errorf("--payload-file: %w; check the program that writes it, or raise --timeout", err)
	case err != nil:
		return nil, fmt.Errorf("--payload-file: %w", err)
	}
	return body, nil
}

func jsonPayload(c *cli.Context) ([]byte, error) {
	if c.IsSet("payload") || c.IsSet("payload-file") {
		return nil, exit.Usagef(c, "--payload-json cannot be used together with --payload or --payload-file")
	}
	body, err := userinput.CompactJSON([]byte(c.String("payload-json")))
	switch {
	case err != nil:
		return nil, exit.Usagef(c, "--payload-json %s; use --payload for text", err)
	case !utf8.Valid(body):
		return nil, exit.Usagef(c, "--payload-json is not valid UTF-8")
	}
	return body, nil
}

// maxAnswer is the maximum length of a reply to a confirmation prompt, in bytes.
const maxAnswer = 4 << 10

// Confirm prints question and returns an error unless the user types word.
func Confirm(ctx context.Context, stdin io.Reader, stderr io.Writer, question, word string) error {
	if _, err := fmt.Fprint(stderr, output.Escape(question)); err != nil {
		return err
	}
	in, err := input.Opener{Stdin: stdin, Idle: defaultInputTimeout}.Open(ctx, input.Stdin)
	if err != nil {
		return err
	}
	defer in.Close()
	line, err := bufio.NewReader(io.LimitReader(in, maxAnswer)).ReadString('\n')
	switch {
	case err != nil && err != io.EOF:
		return fmt.Errorf("not confirmed: nothing was changed: %w", err)
	case strings.TrimSpace(line) != word:
		return errors.New("not confirmed: nothing was changed")
	}
	return nil
}
