// Package testcache keeps a package's tests and examples out of the user's cache.
package testcache

import (
	"os"
	"testing"
)

// inheritedCacheVariable is set when a parent test process has already chosen the cache.
const inheritedCacheVariable = "SHARDFEED_TEST_HAS_CACHE"

// Run runs the tests with SHARDFEED_CACHE set to a temporary directory, and returns their exit code.
// A package whose tests decode files calls it from TestMain:
//
//	func TestMain(m *testing.M) { testcache.Run(m) }
func Run(m *testing.M) int {
	if os.Getenv(inheritedCacheVariable) != "" {
		return m.Run()
	}
	dir, err := os.MkdirTemp("", "shardfeed-test-cache")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	os.Setenv("SHARDFEED_CACHE", dir)
	os.Setenv(inheritedCacheVariable, "1")
	return m.Run()
}
