package pixels

import (
	"runtime"
	"testing"
)

// TestMulAddIsFusedOnlyOnARM64 detects a fused multiply-add by computing (1+e)² - (1+2e) for a tiny e. The result is
// e² if the operation is fused, and 0 if the product is rounded first.
func TestMulAddIsFusedOnlyOnARM64(t *testing.T) {
	want64, want32 := 0.0, float32(0)
	if runtime.GOARCH == "arm64" {
		want64, want32 = 0x1p-60, 0x1p-30
	}
	factors := []float64{1 + 0x1p-30, 1 + 0x1p-15} // a slice prevents constant folding
	if got := MulAdd(factors[0], factors[0], -1-0x1p-29); got != want64 {
		t.Errorf("MulAdd returns %v, want %v", got, want64)
	}
	if got := mulAdd32(float32(factors[1]), float32(factors[1]), -1-0x1p-14); got != want32 {
		t.Errorf("mulAdd32 returns %v, want %v", got, want32)
	}
}
