package bench

import (
	"os"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestMain(m *testing.M) {
	// The tests run hundreds of trials on a fake clock. Two collections for each would take minutes on a busy machine.
	releaseMemory = func() {}
	os.Exit(m.Run())
}
