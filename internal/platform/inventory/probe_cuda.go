//go:build cuda

package inventory

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"

	"github.com/NVIDIA/go-nvml/pkg/nvml"
)

// library wraps NVML, the NVIDIA Management Library.
type library struct {
	nvml.Interface
	// hasFunction reports whether the installed NVML exports a function. Calling a missing one would crash the process.
	hasFunction func(function string) bool
	sysfsRoot   string // mount point of sysfs
}

// loadNVML loads and initializes the machine's NVML, once.
var loadNVML = sync.OnceValues(func() (library, error) {
	l := library{Interface: nvml.New(), sysfsRoot: "/sys"}
	l.hasFunction = func(f string) bool { return l.Extensions().LookupSymbol(f) == nil }
	// If Init fails, no other function may be called.
	if code := l.Init(); code != nvml.SUCCESS {
		advice := "check that nvidia-smi works"
		if code == nvml.ERROR_LIBRARY_NOT_FOUND {
			advice = "install the NVIDIA driver, which provides libnvidia-ml.so.1"
		}
		return l, fmt.Errorf("inventory: failed to initialize NVML: %w; %s", code, advice)
	}
	return l, nil
})

// Probe returns the GPUs of this machine. The result is cached, so values such as free memory
// reflect the time of the first call. It fails if NVML is missing or cannot be initialized.
var Probe = sync.OnceValues(func() (Inventory, error) {
	l, err := loadNVML()
	if err != nil {
		return Inventory{}, err
	}
	return l.probe()
})

func (l library) probe() (inv Inventory, err error) {
	// The versions are optional, and stay unset if a query fails.
	if v, code := l.SystemGetDriverVersion(); code == nvml.SUCCESS {
		inv.Driver = v
	}
	if v, code := l.SystemGetCudaDriverVersion(); code == nvml.SUCCESS {
		inv.CUDA = v
	}
	n, code := l.DeviceGetCount()
	if code != nvml.SUCCESS {
		return inv, fmt.Errorf("inventory: failed to count GPUs: %w", code)
	}
	for i := range n {
		d, code := l.DeviceGetHandleByIndex(i)
		if code != nvml.SUCCESS {
			return inv, fmt.Errorf("inventory: GPU %d: %w", i, code)
		}
		inv.GPUs = append(inv.GPUs, l.inspect(i, d))
	}
	return inv, nil
}

// inspect queries NVML for the properties of d, the GPU with index i. Failed queries are listed in the result's Missing
// field and do not prevent the remaining ones.
func (l library) inspect(i int, d nvml.Device) GPU {
	g := GPU{Index: i, NUMA: -1} // -1 means unknown
	// runQuery runs a query and records any failure in g.Missing. It first checks that NVML exports the named function.
	const noCheck = "" // in place of a function that NVML always exports
	runQuery := func(property, function string, query func() nvml.Return) {
		code := nvml.ERROR_FUNCTION_NOT_FOUND
		if function == noCheck || l.hasFunction(function) {
			code = query()
		}
		if code != nvml.SUCCESS {
			g.Missing = append(g.Missing, property+": "+code.Error())
		}
	}
	runQuery("name", noCheck, func() (code nvml.Return) { g.Name, code = d.GetName(); return code })
	runQuery("UUID", noCheck, func() (code nvml.Return) { g.UUID, code = d.GetUUID(); return code })
	runQuery("memory", noCheck, func() nvml.Return {
		m, code := d.GetMemoryInfo()
		g.Memory, g.Free = int(m.Total), int(m.Free)
		return code
	})
	runQuery("PCI", noCheck, func() nvml.Return {
		p, code := d.GetPciInfo()
		if code == nvml.SUCCESS {
			g.PCI = fmt.Sprintf("%04x:%02x:%02x.0", p.Domain, p.Bus, p.Device)
		}
		return code
	})
	runQuery("link", "nvmlDeviceGetCurrPcieLinkWidth", func() (code nvml.Return) {
		if g.Link.Generation, code = d.GetCurrPcieLinkGeneration(); code == nvml.SUCCESS {
			g.Link.Lanes, code = d.GetCurrPcieLinkWidth()
		}
		return code
	})
	runQuery("widest link", "nvmlDeviceGetMaxPcieLinkWidth", func() (code nvml.Return) {
		if g.Widest.Generation, code = d.GetMaxPcieLinkGeneration(); code == nvml.SUCCESS {
			g.Widest.Lanes, code = d.GetMaxPcieLinkWidth()
		}
		return code
	})
	runQuery("compute mode", "nvmlDeviceGetComputeMode", func() nvml.Return {
		mode, code := d.GetComputeMode()
		g.Exclusive = mode == nvml.COMPUTEMODE_EXCLUSIVE_PROCESS || mode == nvml.COMPUTEMODE_EXCLUSIVE_THREAD
		return code
	})
	runQuery("processes", "nvmlDeviceGetComputeRunningProcesses_v3", func() nvml.Return {
		list, code := d.GetComputeRunningProcesses()
		for _, p := range list {
			// The name stays empty if the process has exited, or is not visible from this container.
			name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", p.Pid))
			g.Processes = append(g.Processes, Process{int(p.Pid), int(p.UsedGpuMemory), strings.TrimSpace(string(name))})
		}
		return code
	})
	// NVML rarely reports the NUMA node, so read it from sysfs.
	if text, err := os.ReadFile(l.sysfsRoot + "/bus/pci/devices/" + g.PCI + "/numa_node"); err == nil {
		if node, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil {
			g.NUMA = node
		}
	}
	return g
}

// Now returns the current load of the GPU with that UUID.
func Now(uuid string) (Usage, error) {
	l, err := loadNVML()
	if err != nil {
		return Usage{}, err
	}
	return l.now(uuid)
}

func (l library) now(uuid string) (u Usage, err error) {
	d, code := l.DeviceGetHandleByUUID(uuid)
	if code != nvml.SUCCESS {
		return u, fmt.Errorf("inventory: GPU %s: %w", uuid, code)
	}
	rates, code := d.GetUtilizationRates()
	if code != nvml.SUCCESS {
		return u, fmt.Errorf("inventory: failed to query the utilization of GPU %s: %w", uuid, code)
	}
	u.GPU, u.Memory = int(rates.Gpu), int(rates.Memory)
	counters := map[nvml.PcieUtilCounter]*int{nvml.PCIE_UTIL_RX_BYTES: &u.Received, nvml.PCIE_UTIL_TX_BYTES: &u.Sent}
	for counter, bytesPerSecond := range counters {
		kilobytesPerSecond, code := d.GetPcieThroughput(counter)
		if code != nvml.SUCCESS {
			return u, fmt.Errorf("inventory: failed to query the PCIe throughput of GPU %s: %w", uuid, code)
		}
		*bytesPerSecond = int(kilobytesPerSecond) * 1000
	}
	return u, nil
}
