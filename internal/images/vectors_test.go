package images

import (
	"runtime"
	"testing"

	"golang.org/x/sys/cpu"

	"github.com/shardfeed/shardfeed/internal/images/kerneltest"
)

func TestKernelsReportsInstructionSet(t *testing.T) {
	want := "scalar"
	if runtime.GOARCH == "arm64" {
		want = "NEON"
	} else if runtime.GOARCH == "amd64" && cpu.X86.HasAVX2 {
		want = "AVX2"
	}
	if got := InstructionSet(); got != want {
		t.Errorf("InstructionSet() = %q, want %q", got, want)
	}
	kerneltest.WithoutSIMD(func() {
		if got := InstructionSet(); got != "scalar" {
			t.Errorf("InstructionSet() = %q without vector instructions", got)
		}
	})
}
