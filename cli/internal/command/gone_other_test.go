//go:build unix && !linux

package command

import "testing"

// gone cannot wait for a process that is not ours here.
func gone(t *testing.T, text string) { t.Logf("process %s is not looked for", text) }
