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
	if got := instructionSet(); got != want {
		t.Errorf("instructionSet() = %q, want %q", got, want)
	}
	kerneltest.WithoutSIMD(func() {
		if got := instructionSet(); got != "scalar" {
			t.Errorf("instructionSet() = %q without vector instructions", got)
		}
	})
}
