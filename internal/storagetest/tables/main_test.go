// Package tables_test tests the rows and column types of CSV, JSON, Arrow, array and token files.
package tables_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/testcache"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestMain(m *testing.M) { testcache.Run(m) }
