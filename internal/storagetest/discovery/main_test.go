// Package discovery_test tests which files and splits belong to a dataset, and the messages about those that are
// missing or left out.
package discovery_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/testcache"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestMain(m *testing.M) { testcache.Run(m) }
