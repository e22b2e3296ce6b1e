package manifest

import "slices"

// mergeTag is the tag of an unquoted << key.
const mergeTag = "!!merge"

// merge replaces the merge keys of a mapping, which are at the given indexes, with the entries of the mappings that they name. The
// mapping's own entries take precedence, and then the earlier of the merged ones. A << whose value is not a mapping or a list of
// mappings stays an ordinary key.
func (c *converter) merge(n *node, indexes []int) *syntaxError {
	taken := make(map[string]bool, len(n.keys))
	for _, k := range n.keys {
		taken[k.name] = true
	}
	keys, items := n.keys, n.items
	n.keys, n.items = nil, nil
	for i, item := range items {
		sources := []*node{item}
		if item.kind == list {
			sources = item.items
		}
		_, isMerge := slices.BinarySearch(indexes, i)
		if !isMerge || slices.ContainsFunc(sources, func(source *node) bool { return source.kind != mapping }) {
			n.keys, n.items = append(n.keys, keys[i]), append(n.items, item)
			continue
		}
		for _, source := range sources {
			// The entries are copied, unlike those of an alias, so they count as values of the document.
			if c.values += len(source.keys); c.values > c.budget.unitValues {
				return tooManyValues(keys[i].line, c.budget.unitValues)
			}
			n.inherit(source, taken)
		}
	}
	return nil
}

// inherit appends the entries of source whose keys are not taken, and marks those keys. A key that source has twice stays twice,
// so that it is reported.
func (n *node) inherit(source *node, taken map[string]bool) {
	for i, k := range source.keys {
		if !taken[k.name] {
			n.keys, n.items = append(n.keys, k), append(n.items, source.items[i])
		}
	}
	for _, k := range source.keys {
		taken[k.name] = true
	}
}
