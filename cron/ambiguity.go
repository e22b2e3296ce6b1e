package cron

import (
	"fmt"
	"strings"
)

// dialectOption is how messages refer to the setting, for users of both the API and the command line.
const dialectOption = "the dialect (--cron-dialect)"

// dialectOf recognizes Quartz and EventBridge by the ? that both require in one of the
// day fields. They put those fields in different positions.
func dialectOf(text string) Dialect {
	switch words := strings.Fields(text); {
	case (len(words) == 6 || len(words) == 7) && (words[3] == "?" || words[5] == "?"):
		return DialectQuartz
	case len(words) == 6 && (words[2] == "?" || words[4] == "?"):
		return DialectEventBridge
	}
	return DialectUnspecified
}

// checkStandard parses an expression in Carillon's syntax. If it looks like another
// dialect and means something else there, the ambiguity or the error shows that reading.
func checkStandard(text string) (ambiguity string, err error) {
	p, err := Parse(text)
	d := dialectOf(text)
	if d == DialectUnspecified {
		if err == nil && hasVixieDayRule(text) && !p.days.anyDay && !p.days.anyWeekday {
			ambiguity = fmt.Sprintf("cron pattern %.80q fires on days that match either the day of month or the day of week. In Vixie cron "+
				"a day must match both, because one of the fields begins with *. For that reading, write * as the day of week and exclude "+
				"the other weekdays; to keep this one, set %s to standard", text, dialectOption)
		}
		return ambiguity, err
	}
	foreign, foreignErr := fromDialect(text, d)
	switch {
	case err != nil && foreignErr == nil:
		return "", reasonf("this is %s syntax; write %.200q, or set %s to %s", d, foreign, dialectOption, strings.ToLower(d.String()))
	case err != nil && d == DialectEventBridge:
		// The advice in err is to replace the ?, after which the minute would be read as a second.
		return "", reasonf("this looks like EventBridge syntax, which needs %s eventbridge, but it is not valid there either: %s",
			dialectOption, reasonOf(foreignErr))
	case err != nil || foreignErr != nil:
		return "", err
	}
	if ours := Readable(p.String()); ours != foreign {
		ambiguity = fmt.Sprintf("cron pattern %.80q means %.80q in standard cron, but in Quartz, where Sunday is 1, it means %.80q. "+
			"Write the days by name, or set %s to quartz or standard", text, ours, foreign, dialectOption)
	}
	return ambiguity, nil
}

// hasVixieDayRule reports whether text has five fields, neither day field is *, and one
// begins with it. Vixie cron then requires a day to match both fields.
func hasVixieDayRule(text string) bool {
	var words [5]string
	n := 0
	for w := range strings.FieldsSeq(text) {
		if n == len(words) {
			return false
		}
		words[n] = w
		n++
	}
	day, weekday := words[2], words[4]
	return n == len(words) && day != "*" && weekday != "*" && (day[0] == '*' || weekday[0] == '*')
}
