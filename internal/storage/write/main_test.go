package write_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/testcache"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestMain(m *testing.M) { testcache.Run(m) }
