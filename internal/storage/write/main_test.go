package write_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/testcache"
)

func TestMain(m *testing.M) { testcache.Run(m) }
