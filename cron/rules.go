package cron

func (g Gap) String() string { return [...]string{"shift", "skip"}[g] }

func (r Repeat) String() string { return [...]string{"first", "last", "both"}[r] }
