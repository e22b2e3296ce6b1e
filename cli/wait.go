package cli

import (
	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// waitCommands returns jobs wait.
func (p *program) waitCommands() []*cli.Command { return nil }

// failureCommands returns executions failures.
func (p *program) failureCommands() []*cli.Command { return nil }

// createWaitFlags returns the flags with which jobs create waits for the job's result.
func createWaitFlags() []cli.Flag { return nil }

// checkCreateWait rejects a use of createWaitFlags that cannot work, before the job is created.
func checkCreateWait(*call, *carillonv1.JobSpec) error { return nil }

// waitForCreated waits for a new job's result if the flags ask for it, and reports whether they do. It then prints the result in
// place of the receipt.
func (p *program) waitForCreated(*call, *carillonv1.JobReceipt) (waited bool, err error) {
	return false, nil
}

var resultExamples = map[string]string{}
