package cli

import (
	"fmt"
	"sync"

	"github.com/carillon-scheduler/carillon/client"
)

// maxWarningsPerCode is how many different warnings with the same code a command prints.
const maxWarningsPerCode = 10

// warn prints a warning on standard error.
func (p *program) warn(format string, args ...any) {
	_ = printLine(p.stderr, "Warning: %s", fmt.Sprintf(format, args...)) // a lost warning must not fail a call that succeeded
}

// warningPrinter returns a handler that prints each of the server's warnings once. It is safe for concurrent use.
func (p *program) warningPrinter() func(client.Warning) {
	var mu sync.Mutex
	printed, perCode := map[client.Warning]bool{}, map[string]int{}
	return func(w client.Warning) {
		mu.Lock()
		defer mu.Unlock()
		if printed[w] {
			return
		}
		switch perCode[w.Code]++; {
		case perCode[w.Code] <= maxWarningsPerCode:
			printed[w] = true
			p.warn("%s", w.Message)
		case perCode[w.Code] == maxWarningsPerCode+1:
			p.warn("further warnings of the kind %s are not shown", w.Code)
		}
	}
}
