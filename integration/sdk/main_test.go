//go:build sdks

// Package sdk runs one list of scenarios against the Go, TypeScript and Python SDKs. Run it with make test-sdks.
//
// Each SDK has a small program that uses only its public API; process_test.go describes their common interface. The programs reach
// real servers through a proxy that injects faults. Except in the cluster, the servers have a virtual clock, so a lease expires only
// when a scenario advances it, however slow the machine is.
package sdk

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
)

// hangTimeout limits every wait. It only guards against a hang.
const hangTimeout = 2 * time.Minute

// goProgramFlag, as the first argument, makes the test binary act as the Go SDK's program.
const goProgramFlag = "--go-program"

// language is an SDK, and the command that starts its program.
type language struct {
	name    string
	command []string
}

var languages = []language{
	{"go", []string{os.Args[0], goProgramFlag}},
	{"typescript", []string{"node", "../../typescript/dist/test/scenario-program.js"}},
	{"python", []string{"python3", "program.py"}},
}

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == goProgramFlag {
		if err := goProgram(os.Args[2:]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	defer testserver.RemoveBinaries()
	m.Run()
}

// eachLanguage runs a test for all SDKs in parallel.
func eachLanguage(t *testing.T, test func(*testing.T, language)) {
	for _, lang := range languages {
		t.Run(lang.name, func(t *testing.T) {
			t.Parallel()
			test(t, lang)
		})
	}
}

// await has short pauses, because workers run on the real clock, and some scenarios must react within their grace periods.
var await = testwait.Within(hangTimeout).Every(25 * time.Millisecond).Until

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
