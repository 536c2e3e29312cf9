//go:build cuda

package inventory

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/NVIDIA/go-nvml/pkg/nvml"
	"github.com/NVIDIA/go-nvml/pkg/nvml/mock"
	"github.com/NVIDIA/go-nvml/pkg/nvml/mock/dgxh200"
	"github.com/NVIDIA/go-nvml/pkg/nvml/mock/server"

	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/pinned/cuda"
)

// Probing reports the properties and utilization of the GPUs in NVIDIA's mock of an eight-GPU server. The test stubs
// the NVML functions that the mock does not implement.
func TestProbe(t *testing.T) {
	machine, sys := dgxh200.New(), t.TempDir()
	for i := range 8 {
		d, _ := machine.DeviceGetHandleByIndex(i)
		m := d.(*server.Device)
		m.GetCurrPcieLinkGenerationFunc = func() (int, nvml.Return) { return 1, nvml.SUCCESS }
		m.GetCurrPcieLinkWidthFunc = func() (int, nvml.Return) { return 16, nvml.SUCCESS }
		m.GetMaxPcieLinkGenerationFunc = func() (int, nvml.Return) { return 5, nvml.SUCCESS }
		m.GetMaxPcieLinkWidthFunc = func() (int, nvml.Return) { return 16, nvml.SUCCESS }
		m.GetComputeModeFunc = func() (nvml.ComputeMode, nvml.Return) { return nvml.COMPUTEMODE_EXCLUSIVE_PROCESS, nvml.SUCCESS }
		m.GetComputeRunningProcessesFunc = func() ([]nvml.ProcessInfo, nvml.Return) {
			return []nvml.ProcessInfo{{Pid: uint32(os.Getpid()), UsedGpuMemory: 1 << 20}}, nvml.SUCCESS
		}
		m.GetUtilizationRatesFunc = func() (nvml.Utilization, nvml.Return) { return nvml.Utilization{Gpu: 90, Memory: 40}, nvml.SUCCESS }
		m.GetPcieThroughputFunc = func(c nvml.PcieUtilCounter) (uint32, nvml.Return) {
			return map[nvml.PcieUtilCounter]uint32{nvml.PCIE_UTIL_TX_BYTES: 5, nvml.PCIE_UTIL_RX_BYTES: 7}[c], nvml.SUCCESS
		}
	}
	l := library{machine, func(f string) bool { return true }, sys}
	inv, err := l.probe()
	if err != nil || len(inv.GPUs) != 8 || inv.Driver == "" || inv.CUDA == 0 {
		t.Fatalf("probe() = %+v, %v, want 8 GPUs and the driver and CUDA versions", inv, err)
	}
	g := inv.GPUs[3]
	if g.Index != 3 || !strings.Contains(g.Name, "H200") || !strings.HasPrefix(g.UUID, "GPU-") || g.Memory < 100<<30 || g.Link != (Link{1, 16}) || g.Widest != (Link{5, 16}) || !g.Exclusive || g.NUMA != -1 {
		t.Errorf("GPU 3 does not match the mock: %+v", g)
	}
	if len(g.Processes) != 1 || g.Processes[0].PID != os.Getpid() || g.Processes[0].Name == "" || len(g.Missing) > 0 {
		t.Errorf("GPU 3 = %+v, want only this process and no missing properties", g)
	}
	place := filepath.Join(sys, "bus/pci/devices", g.PCI)
	if err := os.MkdirAll(place, 0o777); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(place, "numa_node"), []byte("1\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	if inv, _ := l.probe(); inv.GPUs[3].NUMA != 1 {
		t.Errorf("NUMA node %d, want 1", inv.GPUs[3].NUMA)
	}
	u, err := l.now(g.UUID)
	if err != nil || u != (Usage{90, 40, 7000, 5000}) {
		t.Errorf("now() = %+v, %v, want the mock's usage", u, err)
	}
	if _, err := l.now("GPU-nobody"); err == nil {
		t.Error("the load of an unknown GPU is no error")
	}
}

// If an NVML query is unsupported or not permitted, the probe omits that property and records the reason in Missing.
// It never calls a function that the library does not export.
func TestProbeDegradesGracefully(t *testing.T) {
	d := &mock.Device{
		GetNameFunc:       func() (string, nvml.Return) { return "old", nvml.SUCCESS },
		GetUUIDFunc:       func() (string, nvml.Return) { return "GPU-1", nvml.SUCCESS },
		GetMemoryInfoFunc: func() (nvml.Memory, nvml.Return) { return nvml.Memory{}, nvml.ERROR_NO_PERMISSION },
		GetPciInfoFunc:    func() (nvml.PciInfo, nvml.Return) { return nvml.PciInfo{}, nvml.ERROR_NOT_SUPPORTED },
	} // any other method panics
	l := library{&mock.Interface{
		SystemGetDriverVersionFunc:     func() (string, nvml.Return) { return "", nvml.ERROR_UNKNOWN },
		SystemGetCudaDriverVersionFunc: func() (int, nvml.Return) { return 0, nvml.ERROR_UNKNOWN },
		DeviceGetCountFunc:             func() (int, nvml.Return) { return 1, nvml.SUCCESS },
		DeviceGetHandleByIndexFunc:     func(int) (nvml.Device, nvml.Return) { return d, nvml.SUCCESS },
	}, func(f string) bool { return false }, t.TempDir()}
	inv, err := l.probe()
	if err != nil || len(inv.GPUs) != 1 {
		t.Fatalf("probe() = %+v, %v, want 1 GPU", inv, err)
	}
	want := []string{"memory: ", "PCI: ", "link: ", "widest link: ", "compute mode: ", "processes: "}
	if missing := inv.GPUs[0].Missing; len(missing) != len(want) || slices.ContainsFunc(want, func(w string) bool {
		return !slices.ContainsFunc(missing, func(m string) bool { return strings.HasPrefix(m, w) })
	}) {
		t.Errorf("Missing is %q, want %q", missing, want)
	}
	l.Interface = &mock.Interface{
		SystemGetDriverVersionFunc:     func() (string, nvml.Return) { return "", nvml.ERROR_UNKNOWN },
		SystemGetCudaDriverVersionFunc: func() (int, nvml.Return) { return 0, nvml.ERROR_UNKNOWN },
		DeviceGetCountFunc:             func() (int, nvml.Return) { return 0, nvml.ERROR_NO_PERMISSION },
	}
	if _, err := l.probe(); err == nil || !strings.Contains(err.Error(), "failed to count GPUs") {
		t.Errorf("without permission: %v", err)
	}
}

// A GPU opened through the CUDA driver appears in the NVML inventory with the same UUID and name.
func TestProbeMatchesDriverInfo(t *testing.T) {
	n, err := cuda.Count()
	if err != nil {
		t.Skip(err)
	}
	inv, err := Probe()
	if err != nil {
		t.Fatal(err)
	}
	d, err := cuda.Open(n - 1)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	i := slices.IndexFunc(inv.GPUs, func(g GPU) bool { return g.UUID == d.Info().UUID })
	if i < 0 || inv.GPUs[i].Name != d.Info().Name {
		t.Errorf("the driver describes %+v, NVML %+v", d.Info(), inv.GPUs)
	}
	if u, err := Now(d.Info().UUID); cudasim.Present() && (err != nil || u != (Usage{37, 12, 1000000000, 2000000})) {
		t.Errorf("Now() = %+v, %v, want the simulated driver's usage", u, err)
	}
}
