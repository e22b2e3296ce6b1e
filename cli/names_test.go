package cli

import (
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
)

func TestJobsAreListedAndFoundByWhatTheirCreatorsWrote(t *testing.T) {
	s := startReal(t)
	s.must("jobs", "create", "--in=1h", "--id=first", "--sequence-key=account-42")
	s.must("jobs", "create", "--in=1h", "--unique-key=orders/7", "--header=handler=ship")
	s.must("jobs", "create", "--in=1h", "--idempotency-key=k", "--header=handler=send_mail")
	for _, list := range []string{"jobs list", "jobs upcoming", "executions list"} {
		s.expectLines(list, ".* NAME", `.* first \(account-42\)`, `.* ship \(orders/7\)`, ".* send_mail")
	}
	s.prints("", "jobs list --search first", exit.OK, `^ID .*\n\{account-42\}first .*\n$`)
	s.prints("", "jobs list --search orders/7 -o json", exit.OK, `"task": "ship"`)
	s.prints("", "jobs get {account-42}first", exit.OK, `name +first \(account-42\)`)
	for _, line := range []string{"jobs get first", "jobs get account-42", "jobs delete first", "jobs history first"} {
		s.prints("", line, exit.NotFound, `did you mean '\{account-42\}first'`)
	}
}

func TestAJobThatWasCorrectedAsADeadLetterIsListedWithItsNewDefinition(t *testing.T) {
	s := startReal(t)
	s.must(words("jobs create --id pay --queue ledger --header handler=mistyped")...)
	s.Advance(time.Second)
	s.failHead("pay")
	s.must(words("jobs update pay --queue billing --header handler=charge")...)
	s.prints("", "jobs list --search charge", exit.OK, `pay +billing .*\(charge\)`)
	s.prints("", "dead-letters list", exit.OK, `ledger .*\(mistyped\)`)
}
