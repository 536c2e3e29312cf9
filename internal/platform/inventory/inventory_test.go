package inventory

import (
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestString(t *testing.T) {
	g := GPU{Index: 1, Name: "H200", UUID: "GPU-aa", Memory: 150 << 30, Free: 75 << 30, PCI: "0000:3b:00.0", Widest: Link{5, 16}, NUMA: 1, Exclusive: true, Processes: []Process{{4711, 1 << 30, "python"}}}
	want := "GPU 1: H200, 150.0 GiB, 75.0 free, GPU-aa, PCI 0000:3b:00.0 (PCIe 5.0 ×16, 63 GB/s), NUMA node 1, exclusive compute mode; process 4711 python uses 1.0 GiB"
	if got := g.String(); got != want {
		t.Errorf("%s\nwant %s", got, want)
	}
	if s := (GPU{NUMA: -1}).String(); strings.Contains(s, "NUMA") || strings.Contains(s, "PCI") {
		t.Errorf("String() = %q, want the unknown NUMA and PCI fields omitted", s)
	}
}
