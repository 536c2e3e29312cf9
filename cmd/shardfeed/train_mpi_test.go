//go:build mpi

package main

import (
	"math"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/freeport"
	"github.com/shardfeed/shardfeed/internal/testsupport/netns"
)

const withMPI = true

// Training over MPI on two simulated machines with two ranks each produces the same losses as four ranks on one
// machine.
func TestMPITrainingMatchesSingleNode(t *testing.T) {
	mpirun, err := exec.LookPath("mpirun")
	if err != nil {
		t.Skip("it needs mpirun:", err)
	}
	if !netns.Private(t) {
		return
	}
	data := writeSmallDataset(t)
	script := `export RANK=${OMPI_COMM_WORLD_RANK:-$PMI_RANK} WORLD_SIZE=4 LOCAL_WORLD_SIZE=2
export LOCAL_RANK=$((RANK % 2))
exec shardfeed "$@"`
	cmd := exec.CommandContext(t.Context(), mpirun, append([]string{"-n", "4", "sh", "-c", script, "sh"}, trainArgs(data)...)...)
	cmd.Env = append(os.Environ(), "SHARDFEED_ADDR="+freeport.Addr(t), "OMP_NUM_THREADS=1",
		"OMPI_ALLOW_RUN_AS_ROOT=1", "OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1", "OMPI_MCA_rmaps_base_oversubscribe=1",
		"OMPI_MCA_btl=self,tcp", "OMPI_MCA_btl_tcp_if_include=lo", "OMPI_MCA_oob_tcp_if_include=lo")
	var errs strings.Builder
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil || errs.Len() > 0 {
		t.Fatalf("%v\n%s", err, errs.String())
	}
	got, want := parseTrainOutput(t, string(out)), mustTrain(t, data, "--nproc", "4")
	if got.summary.World != 4 || len(got.losses) != len(want.losses) {
		t.Fatalf("%d ranks and %d losses, want 4 and %d", got.summary.World, len(got.losses), len(want.losses))
	}
	for step, loss := range got.losses {
		if math.Abs(loss-want.losses[step]) > 1e-5 {
			t.Errorf("epoch and step %v: loss %v, on one machine %v", step, loss, want.losses[step])
		}
	}
}
