package notify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Command is a [Destination] that runs a shell command for each message. The command gets
// [Message.Text] on standard input and the fields in CARILLON_* environment variables, so
// the shell never parses a job's text. Exit code 0 accepts the message.
type Command struct {
	// Line is run with "sh -c".
	Line string
	// Output receives what the command prints. Default: it is discarded.
	Output io.Writer
}

// Send implements [Destination].
func (c *Command) Send(ctx context.Context, m *Message) error {
	cmd := exec.CommandContext(ctx, "sh", "-c", c.Line)
	// The notifier's own variables may hold credentials.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "CARILLON_") })
	for _, f := range []field{
		{"NOTIFICATION", string(m.Kind)}, {"SUBJECT", m.Subject()}, {"COUNT", strconv.FormatUint(m.Count, 10)},
		{"TENANT", m.Tenant}, {"QUEUE", m.Queue}, {"JOB_ID", m.JobID}, {"EXECUTION_ID", m.ExecutionID},
		{"ERROR", m.Error}, {"ERROR_TYPE", m.errorType}, {"ERROR_LOCATION", m.errorLocation}, {"LOG", m.Log}, {"URL", m.URL},
		{"TITLE", cmp.Or(m.title, m.JobID)}, {"STEP", cmp.Or(m.step, m.failedStep)}, {"EFFECT", m.effect()},
	} {
		cmd.Env = append(cmd.Env, "CARILLON_"+f.name+"="+f.value)
	}
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = strings.NewReader(m.Text()), c.Output, c.Output, time.Second
	// ErrWaitDelay means that the command succeeded and left a process in the background.
	if err := cmd.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		// Not wrapped, because its exit code is not the caller's.
		return fmt.Errorf("notification command: %v", cmp.Or(ctx.Err(), err))
	}
	return nil
}
