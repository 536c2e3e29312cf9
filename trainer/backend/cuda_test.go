//go:build cuda

package backend_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/trainer/backend"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl"
)

func TestUsesNCCL(t *testing.T) {
	b, err := backend.Join(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	if _, ok := b.Group.(*nccl.Group); !ok {
		t.Errorf("the group is a %T, want *nccl.Group", b.Group)
	}
}

// Without a GPU, Join fails instead of falling back to the CPU. The test uses a subprocess because the driver
// enumerates GPUs only once per process.
func TestJoinFailsWithoutGPU(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestUsesNCCL$")
	cmd.Env = append(os.Environ(), "SIM_DEVICES=0", "CUDA_VISIBLE_DEVICES=")
	out, err := cmd.CombinedOutput()
	if err == nil || !strings.Contains(string(out), "no GPU is available for rank 0") {
		t.Errorf("the process ended with %v, and printed\n%s", err, out)
	}
}
