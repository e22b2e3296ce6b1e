//go:build !race

package clienttest

// slowdown stretches the time limit for workers in builds with the race detector.
const slowdown = 1
