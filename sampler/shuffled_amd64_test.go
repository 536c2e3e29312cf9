package sampler

import (
	"runtime"
	"testing"

	"golang.org/x/sys/cpu"
)

func TestAVX512IsDetected(t *testing.T) {
	// macOS enables the AVX-512 registers on first use. Only package cpu accounts for that, so a false negative is
	// allowed there.
	if want := cpu.X86.HasAVX512DQ; useAVX512 != want && (useAVX512 || runtime.GOOS != "darwin") {
		t.Errorf("AVX-512: got %t, want %t", useAVX512, want)
	}
}
