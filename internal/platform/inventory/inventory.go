// Package inventory lists the GPUs of a machine. [Probe] reports their names and memory, how they are
// connected, and which processes use them. [Now] reports the current utilization of one GPU.
//
// It queries NVML, a library that ships with the NVIDIA driver. Without the build tag cuda, both functions return an
// error.
package inventory

import "fmt"

// Inventory describes all GPUs of a machine. It ignores CUDA_VISIBLE_DEVICES.
type Inventory struct {
	Driver string // the driver's version: 580.65.06
	CUDA   int    // the version of CUDA that it supports, 12040 for 12.4
	GPUs   []GPU
}

// GPU describes a GPU. Fields that NVML cannot report are zero, and Missing lists
// the reasons.
type GPU struct {
	Index        int
	Name, UUID   string
	Memory, Free int    // bytes
	PCI          string // 0000:3b:00.0
	Link, Widest Link   // the current PCIe link, which slows down when idle, and the fastest supported link
	NUMA         int    // the nearest NUMA node; -1 if it is unknown or there is only one
	Exclusive    bool   // only one process at a time may use the GPU
	Processes    []Process
	Missing      []string // failed queries, such as "memory: Insufficient Permissions"
}

// Link is a PCI Express connection.
type Link struct{ Generation, Lanes int }

// Bandwidth returns the PCIe link's bandwidth in each direction, in bytes per second, ignoring protocol overhead.
func (l Link) Bandwidth() int {
	perLane := map[int]int{1: 250e6, 2: 500e6, 3: 985e6, 4: 1969e6, 5: 3938e6, 6: 7563e6}
	return perLane[l.Generation] * l.Lanes
}

// Process is a process that uses memory of a GPU.
type Process struct {
	PID    int
	Memory int    // bytes
	Name   string // "" if it can't be read
}

// Usage is the current load of a GPU.
type Usage struct {
	GPU, Memory    int // percent of the time in which a kernel ran, and in which memory was busy
	Received, Sent int // bytes per second over PCI Express, to and from the GPU
}

// String returns a one-line description of the GPU.
func (g GPU) String() string {
	s := fmt.Sprintf("GPU %d: %s, %.1f GiB, %.1f free, %s", g.Index, g.Name, float64(g.Memory)/(1<<30), float64(g.Free)/(1<<30), g.UUID)
	if g.PCI != "" {
		s += ", PCI " + g.PCI
	}
	if g.Widest.Lanes > 0 {
		s += fmt.Sprintf(" (PCIe %d.0 ×%d, %.0f GB/s)", g.Widest.Generation, g.Widest.Lanes, float64(g.Widest.Bandwidth())/1e9)
	}
	if g.NUMA >= 0 {
		s += fmt.Sprintf(", NUMA node %d", g.NUMA)
	}
	if g.Exclusive {
		s += ", exclusive compute mode"
	}
	for _, p := range g.Processes {
		s += fmt.Sprintf("; process %d %s uses %.1f GiB", p.PID, p.Name, float64(p.Memory)/(1<<30))
	}
	return s
}
