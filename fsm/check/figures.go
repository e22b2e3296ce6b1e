package check

import "github.com/carillon-scheduler/carillon/fsm/rows"

// figuresRow checks a row of the figures per task. Nothing refers to it, so a repair can discard it.
func (c *checker) figuresRow(key, value []byte) {
	if !rows.IsFiguresValue(value) {
		c.fail(RuleRow, key, "the row cannot be decoded")
	}
}
