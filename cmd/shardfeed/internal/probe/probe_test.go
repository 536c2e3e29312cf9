package probe

import (
	"fmt"
	"os"
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// TestMain runs the tests, or acts as the probe subprocess if a test started the binary with "crash" or "--probe".
func TestMain(m *testing.M) {
	switch {
	case len(os.Args) == 2 && os.Args[1] == "crash":
		fmt.Println("segmentation fault")
		os.Exit(3)
	case len(os.Args) == 4 && os.Args[2] == "--probe":
		if err := Respond(os.Stdout, os.Args[3]); err != nil {
			os.Exit(1)
		}
	default:
		m.Run()
	}
}

func TestSubprocessCrashIsReported(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	const want = "failed to load the shared library in a test subprocess: exit status 3; subprocess output: segmentation fault"
	if found, err := runProbe(self, "crash"); err == nil || err.Error() != want {
		t.Errorf("runProbe = %+v, %v; want error %q", found, err, want)
	}
}

func TestProbeKnownAndUnknownLibraries(t *testing.T) {
	t.Setenv("SHARDFEED_BLAS", "go")
	if found, err := Library("products"); err != nil || !strings.HasPrefix(found.Version, "go") {
		t.Errorf("Library(products) = %+v, %v; want the Go implementation", found, err)
	}
	found, err := Library("nothing")
	if err == nil || err.Error() != `unknown library "nothing"` {
		t.Errorf("Library(nothing) = %+v, %v; want an unknown library error", found, err)
	}
}
