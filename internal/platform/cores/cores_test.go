package cores

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/shardfeed/shardfeed/internal/platform/affinity"
	"github.com/shardfeed/shardfeed/internal/platform/launchers"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// ancestor is a simulated process. Its environment variables are separated by spaces.
type ancestor struct {
	cpus      int
	variables string
}

// simulateLauncherCPUs returns launcherCPUs for a rank with the given variables and ancestors, starting with its parent.
func simulateLauncherCPUs(variables string, ancestors []ancestor) int {
	values := map[string]string{}
	for entry := range strings.FieldsSeq(variables) {
		name, value, _ := strings.Cut(entry, "=")
		values[name] = value
	}
	proc := fstest.MapFS{}
	for i, a := range ancestors {
		pid := len(ancestors) - i
		proc[fmt.Sprint(pid, "/environ")] = &fstest.MapFile{Data: []byte(strings.ReplaceAll(a.variables, " ", "\x00"))}
		proc[fmt.Sprint(pid, "/status")] = &fstest.MapFile{Data: fmt.Appendf(nil, "Name:\tsh\nPPid:\t%d\n", pid-1)}
	}
	cpusOf := func(pid int) affinity.CPUs { return make(affinity.CPUs, ancestors[len(ancestors)-pid].cpus) }
	return launcherCPUs(launchers.Detect(func(name string) string { return values[name] }), proc, len(ancestors), cpusOf)
}

// Four ranks have 16 CPUs together, so each gets 4 however it was started and bound. Under a quota of 8, each gets 2.
func TestRankShare(t *testing.T) {
	const (
		torchrun = "RANK=1 WORLD_SIZE=8 LOCAL_WORLD_SIZE=4"
		mpirun   = "OMPI_COMM_WORLD_SIZE=8 OMPI_COMM_WORLD_LOCAL_SIZE=4"
		srun     = "SLURM_STEP_ID=0 SLURM_STEP_NUM_TASKS=8 SLURM_STEP_TASKS_PER_NODE=4(x2) SLURM_NODEID=0"
	)
	launcher := ancestor{cpus: 16}
	for _, c := range []struct {
		name, variables string
		startCPUs, cpus int
		ancestors       []ancestor
	}{
		{"torchrun, unbound", torchrun, 16, 16, []ancestor{launcher}},
		{"torchrun, bound to a node", torchrun, 8, 8, []ancestor{launcher}},
		{"torchrun, bound to own cores", torchrun, 4, 4, []ancestor{launcher}},
		{"torchrun under taskset", torchrun, 16, 16, []ancestor{launcher, {cpus: 64}}},
		{"the rank binds itself", torchrun, 16, 8, []ancestor{launcher}},
		{"the rank binds itself, and has no known parent", "", 16, 8, nil},
		{"two wrapper scripts", torchrun, 4, 4, []ancestor{{4, torchrun}, {4, torchrun}, launcher}},
		{"a wrapper script translates the variables", mpirun + " " + torchrun, 4, 4, []ancestor{{4, mpirun}, launcher}},
		{"srun, unbound", srun, 16, 16, []ancestor{launcher}},
		{"srun, bound to a node by a script", srun, 8, 8, []ancestor{{8, srun}, launcher}},
		{"srun on a part of the machine", srun + " SLURM_CPUS_PER_TASK=4", 4, 4, []ancestor{{cpus: 64}}},
		{"srun with shared CPUs", srun + " SLURM_CPUS_ON_NODE=16", 16, 16, []ancestor{{cpus: 64}}},
	} {
		total := simulateLauncherCPUs(c.variables, c.ancestors)
		for quota, want := range map[int]int{0: 4, 64: 4, 8: 2} {
			// After a rank binds itself, GOMAXPROCS may or may not have adapted.
			for _, maxProcs := range []int{c.startCPUs, c.cpus} {
				if quota > 0 {
					maxProcs = min(maxProcs, quota)
				}
				l := limits{cpus: c.cpus, quota: quota, maxProcs: maxProcs}
				if got := l.rankShare(4, c.startCPUs, total); got != want {
					t.Errorf("%s, %+v: got %d cores, want %d", c.name, l, got, want)
				}
			}
		}
	}
}

func TestReadQuota(t *testing.T) {
	for want, files := range map[int]map[string]string{
		0: {"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/cpu.max": "max 100000\n"},
		3: {"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/cpu.max": "250000 100000\n"},
		8: {"proc/self/cgroup": "0::/job/task\n", "sys/fs/cgroup/job/cpu.max": "800000 100000\n", "sys/fs/cgroup/job/task/cpu.max": "900000 100000\n"},
		6: {
			"proc/self/cgroup":                    "5:cpuset:/other\n4:cpu,cpuacct:/docker/id\n",
			"sys/fs/cgroup/cpu/cpu.cfs_quota_us":  "600000\n",
			"sys/fs/cgroup/cpu/cpu.cfs_period_us": "100000\n",
		},
	} {
		root := fstest.MapFS{}
		root["proc/self/mountinfo"] = &fstest.MapFile{Data: []byte("30 25 0:26 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n")}
		for name, text := range files {
			root[name] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := readQuota(root); got != want {
			t.Errorf("%v: got a quota of %d, want %d", files, got, want)
		}
	}
}
