package kernels_test

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/internal/cudasim"
)

// Changing one instruction in kernels.ptx must make TestProducts fail. This shows that the GPU simulator executes the
// PTX rather than the CUDA source.
func TestWrongPTXInstructionIsDetected(t *testing.T) {
	if !cudasim.Present() {
		t.Skip("it needs the simulated driver")
	}
	ptx, err := os.ReadFile("kernels.ptx")
	if err != nil {
		t.Fatal(err)
	}
	// The first addition is the one in gemm that adds the product to c.
	damaged := filepath.Join(t.TempDir(), "damaged.ptx")
	if err := os.WriteFile(damaged, bytes.Replace(ptx, []byte("add.f32"), []byte("sub.f32"), 1), 0o666); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "../../../../internal/cudasim/run", os.Args[0], "-test.run", "^TestProducts$")
	cmd.Env = append(os.Environ(), "SIM_PTX="+damaged, "SHARDFEED_CUBLAS=none")
	out, err := cmd.CombinedOutput()
	if err == nil || !bytes.Contains(out, []byte("TN, 2×3×4 by a plain kernel")) || bytes.Contains(out, []byte("NN, ")) {
		t.Errorf("want wrong values only in the products that add: %v\n%s", err, out)
	}
}
