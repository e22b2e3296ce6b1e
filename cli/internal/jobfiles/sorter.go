package jobfiles

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
)

// idSorter sorts any number of job ids in bounded memory. Whenever it holds runSize of them, it appends them to a temporary file as
// a sorted run, one per line; each merges the runs.
type idSorter struct {
	runSize int
	ids     []string
	file    *os.File
	linked  bool    // the file still has a name
	ends    []int64 // the offsets at which the runs end
}

func (s *idSorter) add(id string) error {
	if s.ids = append(s.ids, id); len(s.ids) < s.runSize {
		return nil
	}
	return s.spill()
}

func (s *idSorter) spill() (err error) {
	if s.file == nil {
		if s.file, err = os.CreateTemp("", "carillon-export-"); err != nil {
			return fmt.Errorf("sort more than %d job ids: %w; set TMPDIR to a writable directory", s.runSize, err)
		}
		s.linked = os.Remove(s.file.Name()) != nil // where an open file can be removed, not even a kill leaves it behind
	}
	slices.Sort(s.ids)
	w := bufio.NewWriter(s.file)
	for _, id := range s.ids {
		_, _ = w.WriteString(id + "\n") // Flush reports the error
	}
	if err := w.Flush(); err != nil {
		return fmt.Errorf("sort job ids: %w; set TMPDIR to a directory with more space", err)
	}
	end, err := s.file.Seek(0, io.SeekCurrent)
	s.ids, s.ends = s.ids[:0], append(s.ends, end)
	return err
}

// each calls do with the ids in ascending order, until it fails.
func (s *idSorter) each(do func(id string) error) error {
	if s.file != nil {
		if err := s.spill(); err != nil {
			return err
		}
		return s.merge(do)
	}
	slices.Sort(s.ids)
	for _, id := range s.ids {
		if err := do(id); err != nil {
			return err
		}
	}
	return nil
}

func (s *idSorter) merge(do func(id string) error) error {
	var runs []*bufio.Scanner // those with an id left, ordered by it
	advance := func(run *bufio.Scanner) error {
		if run.Scan() {
			at, _ := slices.BinarySearchFunc(runs, run, func(a, b *bufio.Scanner) int { return slices.Compare(a.Bytes(), b.Bytes()) })
			runs = slices.Insert(runs, at, run)
		}
		if err := run.Err(); err != nil {
			return fmt.Errorf("sort job ids: %w", err)
		}
		return nil
	}
	start := int64(0)
	for _, end := range s.ends {
		if err := advance(bufio.NewScanner(io.NewSectionReader(s.file, start, end-start))); err != nil {
			return err
		}
		start = end
	}
	for len(runs) > 0 {
		run := runs[0]
		runs = slices.Delete(runs, 0, 1)
		if err := do(run.Text()); err != nil {
			return err
		}
		if err := advance(run); err != nil {
			return err
		}
	}
	return nil
}

// close removes the temporary file.
func (s *idSorter) close() error {
	if s.file == nil {
		return nil
	}
	err := s.file.Close()
	if s.linked {
		err = errors.Join(err, os.Remove(s.file.Name()))
	}
	return err
}
