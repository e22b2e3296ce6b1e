package cron

import "fmt"

// ParseGap parses "skip" or "shift". The empty string means shift.
func ParseGap(text string) (Gap, error) {
	switch text {
	case "", "shift":
		return GapShift, nil
	case "skip":
		return GapSkip, nil
	default:
		return 0, fmt.Errorf("gap: %.32q is not allowed; use skip or shift", text)
	}
}

func (g Gap) String() string { return [...]string{"shift", "skip"}[g] }

// ParseRepeat parses "first", "last" or "both". The empty string means first.
func ParseRepeat(text string) (Repeat, error) {
	switch text {
	case "", "first":
		return RepeatFirst, nil
	case "last":
		return RepeatLast, nil
	case "both":
		return RepeatBoth, nil
	default:
		return 0, fmt.Errorf("repeat: %.32q is not allowed; use first, last or both", text)
	}
}

func (r Repeat) String() string { return [...]string{"first", "last", "both"}[r] }
