package clusterinit

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

// step is a stage in the replacement of the authority and the cluster secret. Nodes that are one step apart work together.
type step int

const (
	stepNone   step = iota
	stepTrust       // nodes use the old keys, and accept both
	stepSwitch      // nodes use the new keys, and accept both
	stepRetire      // nodes accept only the new keys
	stepFinish      // the kit forgets the old keys, and is at stepNone again
)

var stepNames = []string{"none", "trust", "switch", "retire", "finish"}

func (s step) String() string { return stepNames[s] }

func parseStep(name string) (step, error) {
	i := slices.Index(stepNames, name)
	if i < int(stepTrust) {
		return stepNone, fmt.Errorf("%q is not a step; they are, in order: %s", name, strings.Join(stepNames[stepTrust:], ", "))
	}
	return step(i), nil
}

// The kit has replacementDir only during a replacement. It is a stored format.
const (
	replacementDir = "replacement"
	stepFile       = "step"
	oldDir         = "old"
	newDir         = "new"
)

// trustKeys is what a replacement replaces: the authority that callers trust, and the secret from which the nodes derive theirs.
type trustKeys struct {
	authority *certs.Authority
	secret    []byte
}

func readTrustKeys(dir string) (keys trustKeys, err error) {
	keys.authority, err = certs.Directory(dir).AuthorityEvenIfExpired()
	if err != nil {
		return keys, err
	}
	keys.secret, err = readRequired(filepath.Join(dir, secretFile))
	return keys, err
}

// save writes the files that differ, so that it also succeeds on a read-only kit that is up to date.
func (t trustKeys) save(dir string) error {
	if err := atomicfile.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return errors.Join(
		writeIfChanged(filepath.Join(dir, authorityKeyFile), t.authority.Key),
		writeIfChanged(filepath.Join(dir, authorityFile), t.authority.Cert),
		writeIfChanged(filepath.Join(dir, secretFile), t.secret))
}

// replacement is a kit's progress in replacing its trustKeys. The step file alone decides which keys are in force, so each change of
// step is atomic. The files at the top of the kit follow it.
type replacement struct {
	step step
	// old and new are both the kit's keys if no replacement is in progress.
	old, new trustKeys
}

func readReplacement(kitPath string) (r replacement, err error) {
	dir := filepath.Join(kitPath, replacementDir)
	_, err = os.Lstat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		r.old, err = readTrustKeys(kitPath)
		r.new = r.old
		return r, err
	}
	name, err := readRequired(filepath.Join(dir, stepFile))
	if err != nil {
		return r, err
	}
	r.step, err = parseStep(strings.TrimSpace(string(name)))
	if err != nil || r.step == stepFinish {
		return r, damagedKit(fmt.Errorf("%s does not name a step in progress", filepath.Join(dir, stepFile)))
	}
	r.old, err = readTrustKeys(filepath.Join(dir, oldDir))
	if err != nil {
		return r, err
	}
	r.new, err = readTrustKeys(filepath.Join(dir, newDir))
	return r, err
}

// inUse returns the keys with which nodes identify themselves.
func (r replacement) inUse() trustKeys {
	if r.step >= stepSwitch {
		return r.new
	}
	return r.old
}

// issuer returns the authority that signs the nodes' certificates. No caller accepts an expired one, so its successor begins at once.
func (r replacement) issuer() *certs.Authority {
	if r.old.authority.HasExpired() {
		return r.new.authority
	}
	return r.inUse().authority
}

func (r replacement) bothAuthorities() []byte {
	return slices.Concat(r.old.authority.Cert, r.new.authority.Cert)
}

// files returns the contents of a node's files that depend on the step.
func (r replacement) files() map[string][]byte {
	switch r.step {
	case stepTrust:
		return map[string][]byte{authorityFile: r.bothAuthorities(), secretFile: r.old.secret, additionalSecretFile: r.new.secret}
	case stepSwitch:
		return map[string][]byte{authorityFile: r.bothAuthorities(), secretFile: r.new.secret, additionalSecretFile: r.old.secret}
	}
	return map[string][]byte{authorityFile: r.new.authority.Cert, secretFile: r.new.secret}
}

// hasWritten reports whether content is that of one of the files at any step. Only such a file may be overwritten.
func (r replacement) hasWritten(content []byte) bool {
	known := [][]byte{r.old.secret, r.new.secret, r.old.authority.Cert, r.new.authority.Cert, r.bothAuthorities()}
	return r.step != stepNone && slices.ContainsFunc(known, func(k []byte) bool { return sameText(k, content) })
}

// next returns the replacement at the following step, which must not be stepFinish.
func (r replacement) next() (_ replacement, err error) {
	if r.step == stepNone {
		r.new.secret = newSecret()
		r.new.authority, err = certs.NewAuthority()
	}
	r.step++
	return r, err
}

// save stores the replacement in a kit. The first save creates its directory as a whole or not at all.
func (r replacement) save(kitPath string) error {
	if r.step == stepNone {
		return nil
	}
	dir := filepath.Join(kitPath, replacementDir)
	_, err := os.Lstat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		draft := dir + atomicfile.Suffix
		err = r.saveAt(draft)
		if err == nil {
			err = atomicfile.Rename(draft, dir)
		}
	case err == nil:
		err = r.saveAt(dir)
	}
	if err != nil {
		return fmt.Errorf("update the recovery kit: %w", err)
	}
	return r.inUse().save(kitPath)
}

func (r replacement) saveAt(dir string) error {
	if err := errors.Join(r.old.save(filepath.Join(dir, oldDir)), r.new.save(filepath.Join(dir, newDir))); err != nil {
		return err
	}
	return writeIfChanged(filepath.Join(dir, stepFile), []byte(r.step.String()+"\n"))
}

// deleteReplacement ends a kit's replacement atomically, and then deletes the old keys. It completes an interrupted deletion too.
func deleteReplacement(kitPath string) error {
	dir := filepath.Join(kitPath, replacementDir)
	if err := atomicfile.Rename(dir, dir+atomicfile.Suffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.RemoveAll(dir + atomicfile.Suffix)
}

// readRequired reads a file that a kit must have, with some content.
func readRequired(path string) ([]byte, error) {
	text, err := usertext.ReadFile(path, maxFileBytes)
	if err != nil {
		return nil, damagedKit(err)
	}
	if len(bytes.TrimSpace(text)) == 0 {
		return nil, damagedKit(fmt.Errorf("%s is empty", path))
	}
	return text, nil
}
