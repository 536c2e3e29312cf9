package launchers

import (
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestLocalRanks(t *testing.T) {
	const srun = "SLURM_STEP_ID=0 SLURM_STEP_NUM_TASKS=7 SLURM_STEP_TASKS_PER_NODE=4,3 SLURM_NODEID=1 "
	for variables, want := range map[string]int{
		"":                    0,
		"LOCAL_WORLD_SIZE=4":  4,
		"LOCAL_WORLD_SIZE=-4": 0,
		"RANK=1 LOCAL_SIZE=4": 4,
		"OMPI_COMM_WORLD_SIZE=8 OMPI_COMM_WORLD_LOCAL_SIZE=4": 4,
		"MV2_COMM_WORLD_SIZE=8 MV2_COMM_WORLD_LOCAL_SIZE=4":   4,
		"PMI_SIZE=8 MPI_LOCALNRANKS=4":                        4,
		"PMIX_RANK=1 WORLD_SIZE=8 LOCAL_WORLD_SIZE=4":         4,
		"PET_NODE_RANK=1 PET_NNODES=8":                        1,
		"JOB_COMPLETION_INDEX=1 WORLD_SIZE=8":                 1,
		"RANK=1 WORLD_SIZE=4 MASTER_ADDR=localhost":           4,
		"RANK=1 WORLD_SIZE=4 SHARDFEED_ADDR=[::1]:7":          4,
		"RANK=1 WORLD_SIZE=4 MASTER_ADDR=node0":               0,
		"SLURM_NTASKS=8 SLURM_TASKS_PER_NODE=8":               0, // an sbatch script without srun
		srun:                                                  3,
		srun + "PMI_SIZE=7":                                   3,
		srun + "RANK=5 WORLD_SIZE=7":                          3, // a script has copied Slurm's variables
		srun + "RANK=5 WORLD_SIZE=56 LOCAL_WORLD_SIZE=8":      8, // each task is a torchrun
		srun + "RANK=5 WORLD_SIZE=56":                         0,
	} {
		values := map[string]string{}
		for entry := range strings.FieldsSeq(variables) {
			name, value, _ := strings.Cut(entry, "=")
			values[name] = value
		}
		if got := Detect(func(name string) string { return values[name] }).LocalRanks(); got != want {
			t.Errorf("%q: got %d local ranks, want %d", variables, got, want)
		}
	}
}

func TestTasksOnNode(t *testing.T) {
	for node, want := range []string{"2", "2", "2", "1", "4", ""} {
		if got := tasksOnNode("2(x3),1,4", strconv.Itoa(node)); got != want {
			t.Errorf("node %d has %q tasks, want %q", node, got, want)
		}
	}
}

func TestIsLoopbackMatchesPackageNet(t *testing.T) {
	hosts := []string{"", "localhost", "localhost.example", "127.0.0.1", "127.9.9.9", "0.0.0.0", "10.0.0.1", "::1", "::", "::1%lo", "::ffff:127.0.0.1"}
	for _, host := range hosts {
		for _, form := range []string{"%s", "%s:", "%s:80", "%s:http", "%s:80:80", "[%s]", "[%s]:80", "[%s]:80:80", "[%s:80", "%s]:80", "[[%s]]:80"} {
			addr := fmt.Sprintf(form, host)
			parsed, _, _ := net.SplitHostPort(addr)
			if want := parsed == "localhost" || net.ParseIP(parsed).IsLoopback(); IsLoopback(addr) != want {
				t.Errorf("IsLoopback(%q) = %v, want %v", addr, !want, want)
			}
		}
	}
}
