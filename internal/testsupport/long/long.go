// Package long keeps the long tests out of a plain go test: other builds of the command, soak tests,
// and most seeds of the slow property tests. They run with SHARDFEED_TEST_LONG=1.
//
// Whatever is left out is reported as skipped. The gate runs each such test again with that variable.
package long

import (
	"os"
	"testing"
)

func enabled() bool { return os.Getenv("SHARDFEED_TEST_LONG") == "1" }

// Test skips a test unless the long ones are enabled.
func Test(t testing.TB) {
	t.Helper()
	if !enabled() {
		t.Skip("it needs SHARDFEED_TEST_LONG=1")
	}
}

// Pick returns all if the long tests are enabled. Otherwise it returns some, and reports the rest as a skipped subtest.
func Pick[T any](t *testing.T, all, some T) T {
	t.Run("long", func(t *testing.T) { Test(t) })
	if enabled() {
		return all
	}
	return some
}
