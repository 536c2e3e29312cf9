package images

import (
	"fmt"
	"image"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestCenterCrop(t *testing.T) {
	for _, c := range []struct {
		shorter  int
		from, to image.Point
		want     image.Rectangle
	}{
		{256, image.Pt(256, 256), image.Pt(224, 224), image.Rect(16, 16, 240, 240)},
		{256, image.Pt(512, 1024), image.Pt(224, 224), image.Rect(32, 288, 480, 736)},
		{0, image.Pt(500, 375), image.Pt(224, 224), image.Rect(62, 0, 437, 375)},
		{100, image.Pt(500, 375), image.Pt(224, 224), image.Rect(62, 0, 437, 375)}, // shorter < output size
		{0, image.Pt(500, 375), image.Pt(100, 50), image.Rect(0, 62, 500, 312)},
		{256, image.Pt(1, 1000), image.Pt(224, 224), image.Rect(0, 499, 1, 500)},
		{256, image.Pt(1, 1), image.Pt(224, 112), image.Rect(0, 0, 1, 1)},
	} {
		if got := Center(c.shorter)(0, 0, c.from, c.to); got != c.want {
			t.Errorf("Center(%d) of %v for %v is %v, want %v", c.shorter, c.from, c.to, got, c.want)
		}
	}
}

// A random crop depends only on the epoch and the sample index. The areas and aspect ratios of the crops are in the
// ranges that torchvision documents.
func TestRandomCrop(t *testing.T) {
	crop := Random(func(epoch, sample int) *rand.Rand { return rand.New(rand.NewPCG(uint64(epoch), uint64(sample))) })
	from := image.Pt(500, 375)
	area, wide, seen := 0.0, 0, map[image.Rectangle]bool{}
	const n = 4000
	for sample := range n {
		part := crop(3, sample, from, image.Pt(224, 224))
		if part.Empty() || !part.In(image.Rectangle{Max: from}) {
			t.Fatalf("sample %d: crop %v is empty or out of bounds", sample, part)
		}
		if part != crop(3, sample, from, image.Pt(224, 224)) {
			t.Fatalf("sample %d: the crop is not deterministic", sample)
		}
		share := float64(part.Dx()*part.Dy()) / float64(from.X*from.Y)
		shape := float64(part.Dx()) / float64(part.Dy())
		if share < 0.078 || shape < 0.74 || shape > 1.35 {
			t.Fatalf("sample %d: %v has %.3f of the area, shape %.3f", sample, part, share, shape)
		}
		area += share / n
		if shape > 1 {
			wide++
		}
		seen[part] = true
	}
	// The mean area would be 0.54 if no crop were rejected for being wider or taller than the image.
	if area < 0.4 || area > 0.48 || math.Abs(float64(wide)/n-0.5) > 0.1 || len(seen) < n*9/10 {
		t.Errorf("%.3f of the area in the mean, %d of %d are wide, %d differ", area, wide, n, len(seen))
	}
	if got, want := crop(0, 0, image.Pt(1000, 30), image.Pt(224, 224)), image.Rect(480, 0, 520, 30); got != want {
		t.Errorf("of a narrow image: %v, want %v", got, want)
	}
}

func TestRandomWithinRespectsAreaAndRatioLimits(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	crop := RandomWithin(func(_, _ int) *rand.Rand { return r }, [2]float64{0.2, 0.3}, [2]float64{2, 3})
	var areas, ratios []float64
	for range 2000 {
		size := crop(0, 0, image.Pt(10000, 10000), image.Point{}).Size()
		areas, ratios = append(areas, float64(size.X*size.Y)/1e8), append(ratios, float64(size.X)/float64(size.Y))
	}
	if got := fmt.Sprintf("%.2f", []float64{slices.Min(areas), slices.Max(areas), slices.Min(ratios), slices.Max(ratios)}); got != "[0.20 0.30 2.00 3.00]" {
		t.Errorf("the limits are %s", got)
	}
	if got := crop(0, 0, image.Pt(10, 1000), image.Point{}).Size(); got != image.Pt(10, 5) {
		t.Errorf("the part of a narrow image has %v pixels", got)
	}
}
