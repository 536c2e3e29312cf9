package pixels

import (
	"hash/crc32"
	"math"
	"os"
	"testing"
)

func TestBlurMatchesTorchvision(t *testing.T) {
	want, err := os.ReadFile("testdata/blur.bin")
	if err != nil {
		t.Fatal(err)
	}
	runWithAndWithoutSIMD(t, func(t *testing.T) {
		var got []byte
		for _, c := range []struct {
			width, height, kernelWidth, kernelHeight int
			sigmaX, sigmaY                           float64
		}{
			{1, 1, 1, 1, 1, 1},
			{2, 2, 3, 3, 0.8, 0.8},
			{1, 9, 1, 5, 1, 2},
			{9, 1, 5, 1, 2, 1},
			{12, 12, 23, 23, 2, 2},
			{9, 7, 9, 9, 0.1, 0.1},
			{35, 25, 9, 5, 0.6, 1.7},
			{19, 30, 23, 23, 9, 1.1},
		} {
			var dst Image
			Blur(&dst, noiseImage(c.width, c.height, 0, 256, false), c.kernelWidth, c.kernelHeight, c.sigmaX, c.sigmaY)
			got = append(got, rgbBytes(&dst)...)
		}
		if len(got) != len(want) {
			t.Fatalf("%d values, want %d", len(got), len(want))
		}
		differing := 0
		for i := range got {
			difference := max(got[i], want[i]) - min(got[i], want[i])
			if difference > 1 {
				t.Fatalf("value %d is %d, want %d", i, got[i], want[i])
			}
			differing += int(difference)
		}
		if differing > len(want)/1000 {
			t.Errorf("%d of %d values differ", differing, len(want))
		}
	})
}

// TestBlurIsIdenticalOnAllCPUs compares a blurred image with a fixed checksum. The image is large enough that a
// difference in the last bits of the floating-point sums would change the result.
func TestBlurIsIdenticalOnAllCPUs(t *testing.T) {
	const want = 3334806754
	runWithAndWithoutSIMD(t, func(t *testing.T) {
		var dst Image
		Blur(&dst, noiseImage(700, 500, 0, 256, false), 9, 23, 1.3, 1.9)
		if got := crc32.ChecksumIEEE(rgbBytes(&dst)); got != want {
			t.Errorf("checksum %d, want %d", got, uint32(want))
		}
	})
}

func TestUnitGaussian(t *testing.T) {
	for x := 0.0; x <= 5; x += 0.125 {
		if got, want := unitGaussian(x), math.Exp(-x*x/2); math.Abs(got/want-1) > 1e-6 {
			t.Errorf("unitGaussian(%v) = %v, want %v", x, got, want)
		}
	}
}
