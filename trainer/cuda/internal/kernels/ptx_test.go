package kernels

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

// kernels.ptx must have been generated from the current kernels.cu, and each kernel must have the same parameter
// types in both files.
func TestPTXIsUpToDate(t *testing.T) {
	source, err := os.ReadFile("kernels.cu")
	if err != nil {
		t.Fatal(err)
	}
	sum := sha256.Sum256(source)
	if head, _, _ := strings.Cut(string(ptx), "\n"); !strings.Contains(head, hex.EncodeToString(sum[:])) {
		t.Errorf("kernels.ptx was made from another kernels.cu: run make.sh\n%s", head)
	}
	types := parseSignatures()
	defined := regexp.MustCompile(`__global__ void (\w+)\(([^)]*)\)`).FindAllStringSubmatch(string(source), -1)
	if len(defined) != len(types) || len(types) == 0 {
		t.Errorf("%d kernels in the source, %d in the PTX", len(defined), len(types))
	}
	for _, d := range defined {
		var want []string
		for p := range strings.SplitSeq(d[2], ",") {
			switch {
			case strings.Contains(p, "*"):
				want = append(want, "u64")
			case strings.Contains(p, "int "):
				want = append(want, "u32")
			case strings.Contains(p, "float "):
				want = append(want, "f32")
			case strings.Contains(p, "double "):
				want = append(want, "f64")
			}
		}
		if got := types[d[1]]; strings.Join(got, " ") != strings.Join(want, " ") {
			t.Errorf("%s takes %v in the PTX, %v in the source", d[1], got, want)
		}
		if !strings.Contains(string(source), "KERNEL("+d[1]+",") {
			t.Errorf("%s has no KERNEL line, so the simulated GPU can't run it", d[1])
		}
	}
}

func TestPTXTargetMatchesComputeCapability(t *testing.T) {
	if want := fmt.Sprintf(".target sm_%d\n", Capability); !strings.Contains(string(ptx), want) {
		t.Errorf("kernels.ptx lacks %q", want)
	}
}
