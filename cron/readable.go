package cron

import (
	"math/bits"
	"strconv"
	"strings"
)

// maxListed is the longest series that Readable writes as a list rather than with a step.
const maxListed = 4

// Readable rewrites a pattern in canonical form the way that people write it. Days of the
// week get their names, and so do months in place of a step. A short series becomes a
// list, unless it divides the hour or minute evenly. The result has the same canonical
// form, also as an exclusion pattern, and means the same in Vixie cron.
//
// The canonical form itself cannot change, because it is stored and hashed.
func Readable(canonical string) string {
	words := strings.Split(canonical, " ")
	if len(words) < 5 || len(words) > 7 {
		return canonical
	}
	first := 0
	if len(words) == 5 {
		first = 1
	}
	anyWeekday := words[5-first] == "*"
	for i, text := range words {
		switch f := &fields[first+i]; {
		case text == "*", f == &fields[2]: // a step in the hours affects daylight saving time, so it stays
		case f == weekdayField:
			words[i] = readableWeekdays(text)
		case strings.Contains(text, "/"):
			series, specials, more := strings.Cut(text, ",")
			if words[i] = readableSeries(series, f, anyWeekday); more {
				words[i] += "," + specials
			}
		}
	}
	return strings.Join(words, " ")
}

// readableSeries rewrites a range with a step.
func readableSeries(text string, f *field, anyWeekday bool) string {
	v, err := f.parse(word{text, 0}, nil)
	if err != nil {
		return text
	}
	var items []string
	for n := range f.top() - f.min + 1 {
		switch {
		case v.bits[n/64]>>(n%64)&1 == 0:
		case f.names != nil:
			items = append(items, f.names[n])
		default:
			items = append(items, strconv.Itoa(f.min+n))
		}
	}
	stepText, fromStart := strings.CutPrefix(text, "*/")
	step, _ := strconv.Atoi(stepText)
	switch even := fromStart && step*len(items) == f.cycle; {
	case f.names != nil, len(items) <= maxListed && !even:
		return strings.Join(items, ",")
	case f == dayField && fromStart && !anyWeekday:
		return "1-31/" + stepText
	}
	return text
}

// readableWeekdays rewrites a day-of-week field with names.
func readableWeekdays(text string) string {
	var r dayRule
	v, err := weekdayField.parse(word{text, 0}, r.specialWeekday)
	if err != nil || v.all {
		return text
	}
	items := weekdayRanges(uint8(v.bits[0]&0x7f | v.bits[0]>>7))
	for weekday, nth := range r.nth {
		name := weekdayField.names[weekday]
		for rest := nth &^ 1; rest != 0; rest &= rest - 1 {
			items = append(items, name+"#"+strconv.Itoa(bits.TrailingZeros8(rest)))
		}
		if nth&1 != 0 {
			items = append(items, name+"L")
		}
	}
	return strings.Join(items, ",")
}

// weekdayRanges names a set of weekdays, bit d for weekday d. Sunday comes last if it follows Saturday.
func weekdayRanges(set uint8) (items []string) {
	const sunday, saturday = 1 << 0, 1 << 6
	if set&sunday != 0 && set&saturday != 0 {
		set = set&^sunday | 1<<7
	}
	for set != 0 {
		from := bits.TrailingZeros8(set)
		name, length := weekdayField.names[from%7], bits.TrailingZeros8(^(set >> from))
		if length < 3 {
			length = 1
		} else {
			name += "-" + weekdayField.names[(from+length-1)%7]
		}
		items = append(items, name)
		set &^= (1<<length - 1) << from
	}
	return items
}
