package clusterinit

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
)

// trustSettings name the files that a replacement changes, so the kit's settings must leave them to it.
var trustSettings = []string{"cluster-secret-file", "additional-cluster-secret-file"}

// requestedStep returns the step in --replace-authority, or stepNone.
func requestedStep(c *cli.Context) (step, error) {
	if !c.IsSet("replace-authority") {
		if c.IsSet("skip-node") {
			return stepNone, exit.Usagef(c, "--skip-node needs --replace-authority")
		}
		return stepNone, nil
	}
	requested, err := parseStep(c.String("replace-authority"))
	if err != nil {
		return stepNone, exit.Usagef(c, "--replace-authority: %s", err)
	}
	return requested, nil
}

// advance takes the requested step in memory, if the kit and the nodes have taken the one before it. A step that the kit has already
// taken changes nothing. For stepFinish it only checks.
func (k *kit) advance(c *cli.Context, requested step, l layout) (err error) {
	skipped := c.StringSlice("skip-node")
	for _, name := range skipped {
		if !slices.ContainsFunc(l.members(), named(name)) {
			return exit.Usagef(c, "--skip-node: the kit has no node %q", name)
		}
	}
	current := k.trust.step
	switch {
	case requested <= current, requested == stepFinish && current == stepNone:
		return nil
	case requested > current+1:
		return fmt.Errorf("%w: the step %s must come first: %s", client.ErrFailedPrecondition, current+1, k.stepCommand(current+1))
	}
	for _, e := range k.settings {
		if slices.Contains(trustSettings, e.Key) {
			return fmt.Errorf("%s:%d: %s: remove this line, because --replace-authority sets it", k.path(settingsFile), e.Line, e.Key)
		}
	}
	if current != stepNone {
		nodes := slices.DeleteFunc(l.members(), func(m member) bool { return slices.Contains(skipped, m.Name) })
		if err := k.trust.checkProgress(c.Context, nodes); err != nil {
			return err
		}
	}
	for _, name := range skipped {
		output.NoticesOf(c).Warnf("%s was not checked; install its latest files before it starts again", name)
	}
	if requested != stepFinish {
		k.trust, err = k.trust.next()
	}
	return err
}

func (k *kit) stepCommand(s step) string {
	return "carillon cluster init --dir " + output.ShellWords(filepath.Dir(k.dir)) + " --replace-authority " + s.String()
}

// replacementSteps returns what the operator has to do before the next step of a replacement.
func (k *kit) replacementSteps(l layout) []string {
	authorities := output.Escape(filepath.Join(filepath.Dir(k.dir), adminDir, authorityFile))
	steps := []string{updateStep(l), "Restart one node at a time, and wait for its /readyz."}
	switch k.trust.step {
	case stepTrust:
		steps = append(steps, "Give every caller "+authorities+", which has both authorities, and restart it. "+
			"This cannot be checked, and the next step cuts off a caller without it.")
	case stepSwitch:
		steps = append(steps, "Replace every client certificate: carillon certs client --dir "+output.ShellWords(k.dir)+" NAME. "+
			"This cannot be checked, and the next step cuts off a caller with an old one.")
	case stepRetire:
		steps = append(steps, "Give every caller "+authorities+", which now has only the new authority, and restart it.")
	}
	return append(steps, "Continue: "+k.stepCommand(k.trust.step+1))
}
