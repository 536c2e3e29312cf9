package affinity

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

const gpuAddress = "0000:3b:00.0"

// machine returns a Topology with the given sockets, and a GPU on the given NUMA node with the given local CPUs.
func machine(node, localCPUs string, sockets ...string) Topology {
	sysfs := fstest.MapFS{
		"bus/pci/devices/" + gpuAddress + "/numa_node":     {Data: []byte(node + "\n")},
		"bus/pci/devices/" + gpuAddress + "/local_cpulist": {Data: []byte(localCPUs + "\n")},
	}
	for _, socket := range sockets {
		for _, cpu := range parseCPUs(socket) {
			sysfs[fmt.Sprintf("devices/system/cpu/cpu%d/topology/core_siblings_list", cpu)] = &fstest.MapFile{Data: []byte(socket + "\n")}
		}
	}
	return Topology{sysfs}
}

func TestChooseCPUs(t *testing.T) {
	twoSockets := machine("1", "8-15", "0-7", "8-15")
	for _, c := range []struct {
		name                   string
		machine                Topology
		allowed, want, wantErr string
	}{
		{"two sockets", twoSockets, "0-15", "8-15", ""},
		{"NPS4 with hyperthreads", machine("5", "10-11,26-27", "0-7,16-23", "8-15,24-31"), "0-31", "8-15,24-31", ""},
		{"a cpuset on both sockets", twoSockets, "4-9,12", "8-9,12", ""},
		{"less than the share", twoSockets, "0-9", "", "only 2 of this process's CPUs (0-9) are on the socket"},
		{"fewer CPUs than the share, all on the socket", twoSockets, "8-9", "8-9", ""},
		{"no socket information", machine("1", "8-11"), "0-15", "8-11", ""},
		{"a node without CPUs", machine("2", "", "0-7", "8-15"), "0-15", "", "NUMA node 2, which has no CPUs"},
		{"node -1", machine("-1", "0-15", "0-7", "8-15"), "0-15", "", "reports no NUMA node"},
		{"a missing device", Topology{fstest.MapFS{}}, "0-15", "", "0000:3b:00.0 is not listed"},
		{"a disjoint cpuset", twoSockets, "0-3", "", "has CPUs 8-15, but this process may run only on CPUs 0-3"},
		{"a system other than Linux", twoSockets, "", "", "does not report"},
	} {
		cpus, err := c.machine.chooseCPUs(gpuAddress, parseCPUs(c.allowed), 3)
		if cpus.String() != c.want || (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: got CPUs %q and error %v, want %q and %q", c.name, cpus, err, c.want, c.wantErr)
		}
	}
}

// Binding cannot be undone, so each case runs in a subprocess.
func TestBindMovesEveryThreadAndKeepsChosenGOMAXPROCS(t *testing.T) {
	needs.LinuxCalls(t, "CPU affinity")
	allowed := Of(os.Getpid())
	if len(allowed) < 2 {
		t.Skip("it needs two CPUs")
	}
	const caseVariable = "AFFINITY_TEST_CASE"
	chosenBy := os.Getenv(caseVariable)
	if chosenBy == "" {
		for name, maxProcs := range map[string]string{"runtime": "", "variable": "300", "call": ""} {
			cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
			cmd.Env = append(os.Environ(), caseVariable+"="+name, "GOMAXPROCS="+maxProcs)
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("GOMAXPROCS chosen by %s: %v\n%s", name, err, out)
			}
		}
		return
	}
	wantMaxProcs := 300
	switch chosenBy {
	case "runtime":
		wantMaxProcs = 1
	case "call":
		runtime.GOMAXPROCS(wantMaxProcs)
	}
	socket := allowed[:1].String()
	if err := machine("0", socket, socket).bindToDevice(gpuAddress, 1); err != nil {
		t.Fatal(err)
	}
	if got := runtime.GOMAXPROCS(0); got != wantMaxProcs {
		t.Errorf("GOMAXPROCS is %d, want %d", got, wantMaxProcs)
	}
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil || len(threads) < 2 {
		t.Fatalf("found %d threads, want several: %v", len(threads), err)
	}
	for _, thread := range threads {
		id, _ := strconv.Atoi(thread.Name())
		if got := Of(id).String(); got != socket {
			t.Errorf("thread %d may run on CPUs %s, want %s", id, got, socket)
		}
	}
}
