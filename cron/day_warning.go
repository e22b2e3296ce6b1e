package cron

import (
	"fmt"
	"math/bits"
	"strings"
)

// mayRestrictBothDays reports, without allocating, whether neither day field of a pattern is * or ?.
func mayRestrictBothDays(text string) bool {
	var words [7]string
	n := 0
	for w := range strings.FieldsSeq(text) {
		if n == len(words) {
			return false
		}
		words[n] = w
		n++
	}
	day := dayIndex(n)
	isRestricted := func(word string) bool { return word != "*" && word != "?" }
	return n >= 5 && isRestricted(words[day]) && isRestricted(words[day+2])
}

// dayIndex returns the position of the day of month among a pattern's fields. The day of week is two further.
func dayIndex(fields int) int {
	if fields == 5 {
		return 2
	}
	return 3
}

// eitherDayWarning returns a warning if a pattern restricts both day fields. It fires when either matches, but is usually meant to
// fire only when both do.
func eitherDayWarning(text string) string {
	if !mayRestrictBothDays(text) {
		return ""
	}
	p, err := Parse(text)
	if err != nil || p.days.anyDay || p.days.anyWeekday {
		return ""
	}
	words := strings.Fields(text)
	day := dayIndex(len(words))
	meaning := fmt.Sprintf("cron pattern %.80q fires on the days %.40s of the month and also on every %.40s", text, words[day], words[day+2])
	remedy := "write * as the day of week and exclude the other weekdays"
	if nth := p.days.intersection(); nth != "" {
		words[day], words[day+2] = "*", nth
		remedy = fmt.Sprintf("write %q", strings.Join(words, " "))
	}
	return fmt.Sprintf("%s. For the days that match both fields, %s; to keep either, set %s to standard", meaning, remedy, dialectOption)
}

// intersection returns a day of week such as SAT#1 for the days that match both fields, or "" unless the days of month are whole weeks.
func (r *dayRule) intersection() string {
	suffixes := weekSuffixes(r)
	if r.nth != [7]uint8{} {
		return ""
	}
	var items []string
	for weekday, name := range weekdayField.names[:7] {
		if r.weekdays>>weekday&1 == 0 {
			continue
		}
		for _, suffix := range suffixes {
			items = append(items, name+suffix)
		}
	}
	return strings.Join(items, ",")
}

// weekSuffixes returns #1 to #4 for each week that the days of month consist of, or L if they are the end of the month.
func weekSuffixes(r *dayRule) (suffixes []string) {
	const week = 1<<7 - 1
	first := bits.TrailingZeros32(r.days)
	switch {
	case r.nearest != 0 || r.lastWorkday:
		return nil
	case r.fromLast == week && r.days == 0, r.fromLast == 0 && 22 <= first && first <= 25 && r.days == allDays(31)>>first<<first:
		return []string{"L"}
	case r.fromLast != 0:
		return nil
	}
	rest := r.days
	for n := range 4 {
		if days := uint32(week) << (1 + 7*n); rest&days == days {
			suffixes, rest = append(suffixes, fmt.Sprint("#", n+1)), rest&^days
		}
	}
	if rest != 0 {
		return nil
	}
	return suffixes
}
