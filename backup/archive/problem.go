package archive

import (
	"errors"
	"fmt"
	"io/fs"
)

// ProblemKind says what is wrong with a file of a continuous archive.
type ProblemKind string

// The kinds of problems.
const (
	// Missing files are named by another file.
	Missing ProblemKind = "missing"
	Damaged ProblemKind = "damaged"
	// Foreign files were not written by this archive under their name.
	Foreign ProblemKind = "foreign"
)

// Problem names a file that cannot be used.
type Problem struct {
	Kind ProblemKind `json:"kind"`
	// Object is the file's name in the location. It may contain any characters.
	Object string `json:"object"`
	// Detail is a sentence that names the file.
	Detail string `json:"detail"`
}

// foreign marks the Damage of a file that is intact but in the wrong place.
type foreign struct{ error }

func (f foreign) Unwrap() error { return f.error }

// problemOf returns the problem that an error in reading a file reveals, unless it is a failure of the storage.
func problemOf(name string, err error) (Problem, bool) {
	var damage *Damage
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return missingObject(name), true
	case !errors.As(err, &damage):
		return Problem{}, false
	case damage.Detail == missingObject(name).Detail:
		return missingObject(name), true
	case errors.As(err, &foreign{}):
		return Problem{Foreign, name, damage.Detail}, true
	}
	return Problem{Damaged, name, damage.Detail}, true
}

func missingObject(name string) Problem { return Problem{Missing, name, name + " is missing"} }

func unknownObject(name string) Problem {
	return Problem{Foreign, name, fmt.Sprintf("%q is not part of the archive", name)}
}

// IsStray reports whether the file has a name that the archive never uses, so that it cannot have replaced one of the archive's files.
func (p Problem) IsStray() bool { return p == unknownObject(p.Object) }
