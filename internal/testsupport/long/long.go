// Package long keeps slow tests out of a plain go test.
//
// A long test provides the only coverage of a behavior, such as a different build of the command. It runs with
// SHARDFEED_TEST_LONG=1, which .ci/run sets. A nightly test extends existing coverage, for example with more seeds or
// a longer run. It runs with SHARDFEED_TEST_NIGHTLY=1, which .ci/run --nightly also sets.
//
// Omitted tests are reported as skipped, with the variable's name in the message. CI uses that name to find them.
package long

import (
	"math/rand/v2"
	"os"
	"runtime"
	"testing"
)

const (
	longVariable    = "SHARDFEED_TEST_LONG"
	nightlyVariable = "SHARDFEED_TEST_NIGHTLY"
)

// Test skips a test unless the long tests are enabled.
func Test(t testing.TB) {
	t.Helper()
	skipUnlessSet(t, longVariable)
}

// Nightly skips a test unless the nightly tests are enabled.
func Nightly(t testing.TB) {
	t.Helper()
	skipUnlessSet(t, nightlyVariable)
}

// Pick returns all if the long tests are enabled. Otherwise it returns subset, and reports a skipped subtest.
func Pick[T any](t *testing.T, all, subset T) T { return pick(t, longVariable, all, subset) }

// PickNightly is like [Pick], but returns all only if the nightly tests are enabled.
func PickNightly[T any](t *testing.T, all, subset T) T { return pick(t, nightlyVariable, all, subset) }

// OneIn returns a function that reports whether to run the next case of a large product of settings. If the long tests
// are enabled, it selects every case. Otherwise it selects a fixed, pseudorandom sample of about one case in n, and
// OneIn reports a skipped subtest.
func OneIn(t *testing.T, n int) func() bool {
	n = Pick(t, 1, n)
	random := rand.New(rand.NewPCG(1, 2))
	return func() bool { return random.IntN(n) == 0 }
}

func pick[T any](t *testing.T, variable string, all, subset T) T {
	t.Run("long", func(t *testing.T) { skipUnlessSet(t, variable) })
	if os.Getenv(variable) == "1" {
		return all
	}
	return subset
}

func skipUnlessSet(t testing.TB, variable string) {
	t.Helper()
	if os.Getenv(variable) != "1" {
		t.Skipf("this test requires %s=1", variable)
	}
}

// ShortOnWindows reports whether the tests run with -short on Windows. That is how they run under Wine, where file
// operations are about ten times slower, so a test that makes many of them may then try fewer cases.
func ShortOnWindows() bool { return testing.Short() && runtime.GOOS == "windows" }
