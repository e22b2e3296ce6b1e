package store

import (
	"bytes"
	"errors"
	"fmt"
)

// memoryImport keeps its rows until they are installed.
type memoryImport struct {
	engine *Memory
	order  importOrder
	rows   []memoryRow
	// err is the first error, which is permanent, or errImportFinished after Install or
	// Abort.
	err error
}

// NewImport begins an import of the rows in [start, end), both of which are given.
func (m *Memory) NewImport(start, end []byte) (Import, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.failed != nil {
		return nil, fmt.Errorf("begin import: %w", m.failed)
	}
	order, err := newImportOrder(start, end)
	if err != nil {
		return nil, fmt.Errorf("begin import: %w", err)
	}
	m.imports++
	return &memoryImport{engine: m, order: order}, nil
}

func (i *memoryImport) Set(key, value []byte) error {
	if i.err == nil {
		i.err = i.set(key, value)
	}
	if i.err != nil {
		return fmt.Errorf("import row: %w", i.err)
	}
	return nil
}

func (i *memoryImport) set(key, value []byte) error {
	if err := i.engine.failure(); err != nil {
		return err
	}
	if err := i.order.next(key); err != nil {
		return err
	}
	i.rows = append(i.rows, memoryRow{bytes.Clone(key), append([]byte{}, value...)})
	return nil
}

func (i *memoryImport) Abort() error {
	if !errors.Is(i.err, errImportFinished) {
		i.rows, i.err = nil, errImportFinished
	}
	return nil
}

// Install puts the import's rows in the place of the span's, and makes it and all commits before it durable.
func (m *Memory) Install(im Import) error {
	i := im.(*memoryImport)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.failed != nil {
		return fmt.Errorf("install rows: %w", m.failed)
	}
	if i.err != nil {
		return fmt.Errorf("install rows: %w", i.err)
	}
	i.err = errImportFinished
	span := m.replaced.begin(i.order.start, i.order.end)
	defer m.replaced.ended(span)
	m.unshare()
	m.deleteRange(i.order.start, i.order.end)
	for _, row := range i.rows {
		m.put(row)
	}
	i.rows = nil
	m.commits++
	m.unsynced = nil
	m.installs++
	return nil
}

// failure returns the engine's error, if it has one.
func (m *Memory) failure() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.failed
}
