//go:build unix

package convert

import (
	"bytes"
	"os/exec"
	"testing"
)

func TestTheScriptRunsTheCommandAsCronWould(t *testing.T) {
	r := mustConvert(t, "GREETING=\"it's $HOME\"\nAPI_TOKEN=unused\n"+`@daily echo "$GREETING $API_TOKEN 5\%"; cat%it's%two # lines`, Options{})
	run := func(env ...string) (string, error) {
		sh := exec.CommandContext(t.Context(), "sh")
		sh.Stdin, sh.Env = bytes.NewReader(r.Jobs[0].Payload), append(env, "PATH=/usr/bin:/bin")
		out, err := sh.Output()
		return string(out), err
	}
	if out, err := run("API_TOKEN=t"); err != nil || out != "it's $HOME t 5%\nit's\ntwo # lines\n" {
		t.Errorf("output %q, %v", out, err)
	}
	if out, err := run(); err == nil || out != "" {
		t.Errorf("without the secret: output %q, %v", out, err)
	}
}
