package console

import "time"

// chartWindow is a value of the parameter "window", which says how far figures and charts look back.
type chartWindow struct {
	Value, Label string
	length       time.Duration
}

// windowChoice is the data of the part "windows".
type windowChoice struct {
	All     []chartWindow
	Current chartWindow
}

// chooseWindow finds the window that the address names. The first is the default.
func chooseWindow(r *request, all []chartWindow) windowChoice {
	choice := windowChoice{All: all, Current: all[0]}
	for _, w := range all {
		if w.Value == r.value("window") {
			choice.Current = w
		}
	}
	return choice
}
