package output

import (
	"cmp"
	"slices"
)

// Names is a list's column of the text by which people recognize its items. On a terminal it is the first column. Elsewhere it is the
// last, because it contains spaces, and scripts take the other columns by position. The zero value is no column.
type Names[T any] struct {
	Heading string
	// Of returns an item's name, and whether that says more than its other cells. If no name does, the column is left out.
	Of func(T) (name string, isInformative bool)
}

// namedTable collects a block of rows, and decides where their names go.
type namedTable[T any] struct {
	Names[T]
	rows    [][]string
	names   []string
	isShown bool
}

func (t *namedTable[T]) add(item T, row []string) {
	if t.rows = append(t.rows, row); t.Heading != "" {
		name, isInformative := t.Of(item)
		// The header of a long list is printed before all names are known.
		t.names, t.isShown = append(t.names, cmp.Or(name, "-")), t.isShown || isInformative || len(t.rows) > tableBlock
	}
}

func (t *namedTable[T]) flush(p *Printer) error {
	rows := t.rows
	for i, row := range rows {
		if t.isShown && p.IsTerminal {
			rows[i] = slices.Concat(t.names[i:i+1], row)
		} else if t.isShown {
			rows[i] = slices.Concat(row, t.names[i:i+1])
		}
	}
	t.rows, t.names = nil, nil
	return p.Table(rows)
}
