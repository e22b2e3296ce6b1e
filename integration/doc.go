// Package integration holds the tests that need real processes or inspect the whole source tree, such as crash tests,
// specification cases and checks of project conventions. It exports nothing.
//
// The package is not stable: any release may change it.
package integration
