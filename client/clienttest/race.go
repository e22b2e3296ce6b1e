//go:build race

package clienttest

// slowdown stretches the time limit for workers, because the race detector makes them and the server several times slower.
const slowdown = 10
