package gpu_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/cudasim"
)

// Removing one barrier from the PTX must make a test fail. This shows that the simulator executes the PTX rather than
// the CUDA source, and that its threads really depend on barriers.
func TestMissingBarrierIsDetected(t *testing.T) {
	if !cudasim.Present() || testing.Short() {
		t.Skip("it needs the simulated driver, and takes long")
	}
	ptx, err := os.ReadFile("../internal/kernels/float32.ptx")
	must(t, err)
	before, kernel, _ := strings.Cut(string(ptx), ".entry moments(")
	damaged := filepath.Join(t.TempDir(), "damaged.ptx")
	must(t, os.WriteFile(damaged, []byte(before+".entry moments("+strings.Replace(kernel, "bar.sync", "// bar.sync", 1)), 0o666))
	cmd := exec.CommandContext(t.Context(), "../../../internal/cudasim/run", os.Args[0], "-test.v", "-test.run", "^TestStepsMatchTheCPU$/(mlp|cnn)/without_$")
	cmd.Env = append(os.Environ(), "SIM_PTX="+damaged)
	out, _ := cmd.CombinedOutput()
	if !strings.Contains(string(out), "FAIL: TestStepsMatchTheCPU/cnn") || !strings.Contains(string(out), "PASS: TestStepsMatchTheCPU/mlp") {
		t.Errorf("want a failure only in the network that has a BatchNorm:\n%s", out)
	}
}
