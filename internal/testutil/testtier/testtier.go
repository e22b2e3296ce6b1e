// Package testtier gives tests their sizes and random seeds. There are three tiers:
//
//	go test -short                skips slow tests
//	go test                       runs every test, with small sizes and a fixed seed
//	CARILLON_CASES=full go test   runs every test, with full sizes and a fresh seed
//
// CARILLON_SEED sets the seed in any tier. Only tests import this package, and parallel tests may call it.
package testtier

import (
	"flag"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"

	"pgregory.net/rapid"
)

// Slow skips the test under -short.
func Slow(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("too slow for -short")
	}
}

// Parallelism sets the default of -parallel, which is otherwise the number of cores. It is for the TestMain of a package whose
// parallel tests mostly wait.
func Parallelism(n int) { _ = flag.Set("test.parallel", strconv.Itoa(n)) }

// Size returns full in the full tier, and small otherwise.
func Size[T any](small, full T) T {
	if os.Getenv("CARILLON_CASES") == "full" {
		return full
	}
	return small
}

var chooseSeed = sync.OnceValues(func() (uint64, error) {
	if text := os.Getenv("CARILLON_SEED"); text != "" {
		return strconv.ParseUint(text, 10, 64)
	}
	return Size(1, rand.Uint64()), nil
})

// Seed returns the seed for a randomized test, and logs it.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed, err := chooseSeed()
	if err != nil {
		t.Fatalf("CARILLON_SEED: %v", err)
	}
	t.Logf("CARILLON_SEED=%d", seed)
	return seed
}

var seedRapid sync.Once

// Check is [rapid.Check] with the tier's seed, unless -rapid.seed gives another.
func Check(t *testing.T, property func(*rapid.T)) {
	t.Helper()
	seed := Seed(t)
	seedRapid.Do(func() {
		if value := flag.Lookup("rapid.seed").Value; value.String() == "0" {
			_ = value.Set(strconv.FormatUint(seed, 10)) // any uint64 is valid
		}
	})
	rapid.Check(t, property)
}
