package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// A file is the name of a file in the checkout, and a digest of its type and contents.
type file struct {
	name, digest string
}

// readCheckout returns the files that git does not ignore, as they are on the disk, whether or not they are committed.
func readCheckout(ctx context.Context, root string) ([]file, error) {
	listing, err := output(ctx, root, "git", "ls-files", "-z", "--cached", "--others", "--exclude-standard")
	if err != nil {
		return nil, err
	}
	names := strings.FieldsFunc(listing, func(r rune) bool { return r == 0 })
	slices.Sort(names)
	var files []file
	for _, name := range slices.Compact(names) {
		digest, err := digestOf(filepath.Join(root, name))
		if errors.Is(err, fs.ErrNotExist) {
			continue // It was deleted, and the deletion is not staged.
		}
		if err != nil {
			return nil, err
		}
		files = append(files, file{name, digest})
	}
	return files, nil
}

// digestOf covers what git stores of a file: its contents or its link's target, and whether it is executable.
func digestOf(path string) (string, error) {
	info, err := os.Lstat(path)
	if err != nil {
		return "", err
	}
	switch {
	case info.IsDir(): // git lists a nested repository as one entry
		return "directory", nil
	case info.Mode()&fs.ModeSymlink != 0:
		target, err := os.Readlink(path)
		return "link " + target, err
	}
	contents, err := os.ReadFile(path)
	return fmt.Sprintf("file %o %x", info.Mode()&0o100, sha256.Sum256(contents)), err
}

// fingerprint identifies everything that the result of a suite depends on: its command, the tools, the files that it covers, and the
// files that none of the steps covers.
func fingerprint(suite step, steps []step, tools string, files []file) string {
	hash := sha256.New()
	fmt.Fprintf(hash, "%q %q\n", suite.command, tools)
	for _, f := range files {
		isDeclared := slices.ContainsFunc(steps, func(s step) bool { return s.coversFile(f.name) })
		if suite.coversFile(f.name) || !isDeclared {
			fmt.Fprintf(hash, "%q %q\n", f.name, f.digest)
		}
	}
	return fmt.Sprintf("%x", hash.Sum(nil))
}

// records is a directory outside the checkout. It has an empty file for each fingerprint with which a suite has passed.
type records string

func (r records) has(fingerprint string) bool {
	_, err := os.Stat(filepath.Join(string(r), fingerprint))
	return err == nil
}

func (r records) add(fingerprint string) error {
	if err := os.MkdirAll(string(r), 0o755); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(string(r), fingerprint), nil, 0o644)
}

func (r records) remove(fingerprint string) error {
	if !r.has(fingerprint) {
		return nil
	}
	return os.Remove(filepath.Join(string(r), fingerprint))
}
