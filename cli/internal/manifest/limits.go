package manifest

// Fixed bounds of what is read.
const (
	// maxDepth is how deeply lists and mappings may nest. A job needs 5; a payload may have more.
	maxDepth = 100
	// maxPayload is more than any server accepts; the server names its own limit.
	maxPayload = 2 << 20
	// maxFaults is the number of faults at which reading stops.
	maxFaults = 10_000
	// maxShownFaults is how many faults an error lists.
	maxShownFaults = 20
	// valueCost is what a value in an alias costs in addition to its text, so that many small values count too.
	valueCost = 32
)

// limits bounds one call of ReadContext. docs/reference/cli.md lists the defaults; tests use smaller ones.
type limits struct {
	// Of one unit, which is parsed in memory: a YAML document, a JSON value, or one job in the "jobs" list of a JSON value.
	unitBytes  int64
	unitValues int
	// unitIndicators bounds the characters that can start a YAML value. The YAML library builds a whole document before its
	// values can be counted, at some 200 bytes each.
	unitIndicators int

	// Of all files together. These count down as the files are read.
	bytes   int64 // of the files, and of payload files each time they are named
	aliases int64 // what YAML aliases expand to: bytes of text plus valueCost per value
	jobs    int   // empty documents count as jobs
	entries int   // of the directories that are searched
}

var defaultLimits = limits{
	unitBytes: 32 << 20, unitValues: 2_000_000, unitIndicators: 5_000_000,
	bytes: 1 << 30, aliases: 256 << 20, jobs: 1_000_000, entries: 1_000_000,
}

// budget is what remains of the limits that all files share.
type budget struct {
	limits
	left limits
}

func newBudget(l limits) *budget { return &budget{limits: l, left: l} }

func (b *budget) spendBytes(n int) *syntaxError {
	if b.left.bytes -= int64(n); b.left.bytes < 0 {
		return overLimit(0, "the files and their payload files have more than %d bytes in all; apply them in parts", b.bytes)
	}
	return nil
}

func (b *budget) spendJob(line int) *syntaxError {
	if b.left.jobs--; b.left.jobs < 0 {
		return overLimit(line, "the files have more than %d jobs or documents in all; apply them in parts", b.jobs)
	}
	return nil
}

func (b *budget) spendAlias(line int, n *node) *syntaxError {
	if b.left.aliases -= n.bytes + valueCost*n.values; b.left.aliases < 0 {
		return overLimit(line, "YAML aliases expand to more than %d bytes in all files together; use fewer or smaller ones", b.aliases)
	}
	return nil
}

// exhausted reports whether a shared limit was exceeded, after which no further file can be read.
func (b *budget) exhausted() bool {
	return b.left.bytes < 0 || b.left.jobs < 0 || b.left.aliases < 0
}
