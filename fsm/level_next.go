//go:build carillon_next_level

package fsm

// MaxLevel is one higher in this build, which plays the next release in upgrade tests.
// Its behaviour at the higher level is the same.
const MaxLevel = 4
