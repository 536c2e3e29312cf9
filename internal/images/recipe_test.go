package images

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/images/kerneltest"
	"github.com/shardfeed/shardfeed/internal/torchrand"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// runRecipe runs r on an image file and returns the output pixels in a new buffer.
func runRecipe(r Recipe, file []byte, seed uint64) (pix []byte, result augment.Result, err error) {
	result, err = r.Run(file, seed, func(s augment.Shape) []byte {
		pix = make([]byte, s.Len())
		return pix
	})
	return pix, result, err
}

// noiseDiffersFromPyTorch reports whether op generates random noise whose low bits differ from PyTorch's on this
// architecture.
func noiseDiffersFromPyTorch(op augment.Op) bool {
	erasing, ok := op.(augment.RandomErasing)
	return ok && erasing.Noise && runtime.GOARCH == "arm64"
}

// Recipes produce the same pixels and consume as many random numbers as torchvision. The golden results come from
// testdata/recipes.py.
func TestRecipesMatchTorchvision(t *testing.T) {
	var golden struct {
		Files []string
		Cases []struct {
			Ops     augment.List
			Results string
		}
	}
	if err := json.Unmarshal(readTestdata(t, kerneltest.GoldenName("recipes.json")), &golden); err != nil {
		t.Fatal(err)
	}
	var files [][]byte
	for _, name := range golden.Files {
		files = append(files, readTestdata(t, name))
	}
	for i, c := range golden.Cases {
		var wrongSeeds []int
		shape := c.Ops.Shape()
		for seed, want := range strings.Fields(c.Results) {
			pix, result, err := runRecipe(Recipe{Ops: c.Ops}, files[seed%len(files)], uint64(seed))
			if err != nil {
				if want != "error" {
					t.Fatalf("case %d, seed %d: %v", i, seed, err)
				}
				continue
			}
			generator := torchrand.New(uint64(seed))
			for range result.Drawn {
				generator.Uint32()
			}
			got := fmt.Sprintf("%08x%04x", crc32.ChecksumIEEE(pix), generator.IntN(1<<16))
			if slices.ContainsFunc(c.Ops, noiseDiffersFromPyTorch) { // only the RNG state must match
				got, want = got[8:], want[8:]
			}
			if got != want {
				wrongSeeds = append(wrongSeeds, seed)
			}
			if shape.Width == 0 {
				result.Height, result.Width = 0, 0
			}
			if result.Shape != shape {
				t.Fatalf("case %d, seed %d: the shape is %v, and the list says %v", i, seed, result.Shape, shape)
			}
		}
		if wrongSeeds != nil {
			ops, _ := json.Marshal(c.Ops)
			t.Errorf("case %d: pixels or draws differ for %d seeds, such as %v: %s", i, len(wrongSeeds), wrongSeeds[:min(len(wrongSeeds), 9)], ops)
		}
	}
}

// With Strict set, a Recipe returns an error when its output might differ from torchvision's. In all other cases,
// Strict does not change the output.
func TestStrictRecipe(t *testing.T) {
	file := readTestdata(t, "good/rgb8.png")
	noise := augment.List{augment.CenterCrop{Height: 3, Width: 3}, augment.ToFloats{}, augment.RandomErasing{P: new(1.0), Noise: true}}
	// With a ratio of exactly 2, the crop height is 12.5, which is a rounding tie.
	tie := augment.List{
		augment.CenterCrop{Height: 25, Width: 25},
		augment.RandomResizedCrop{Height: 4, Width: 4, Scale: &augment.Range{0.5, 0.5}, Ratio: &augment.Range{2, 2}},
	}
	shear := augment.List{augment.RandAugment{Ops: new(50), Magnitude: new(25), Interpolation: augment.Bilinear}}
	mirrored := augment.List{augment.ToBytes{}, augment.RandomCrop{Height: 4, Width: 4, Padding: [4]int{0, 11}, PaddingMode: augment.Reflect}}
	narrow := augment.List{augment.Resize{Height: 101, Width: 1}, augment.Resize{Height: 4, Width: 4, WidthFirst: true}}
	for want, ops := range map[string]augment.List{"cache a normal": noise, "exp or log": tie, "rounding of tan": shear, "symmetric padding": mirrored, "Pillow 12": narrow} {
		doubts := 0
		for seed := range uint64(10) {
			plain, _, err := runRecipe(Recipe{Ops: ops}, file, seed)
			if err != nil {
				t.Fatal(err)
			}
			strict, _, err := runRecipe(Recipe{Ops: ops, Strict: true}, file, seed)
			if err != nil && strings.Contains(err.Error(), want) {
				doubts++
			} else if !bytes.Equal(strict, plain) {
				t.Errorf("%s, seed %d: Strict changes the result: %v", want, seed, err)
			}
		}
		if doubts == 0 {
			t.Errorf("no error says %q", want)
		}
	}
}

func TestRecipeRejectsInvalidInput(t *testing.T) {
	file := readTestdata(t, "good/rgb8.png") // 29×11
	for want, r := range map[string]Recipe{
		"operation 1 in the recipe: Normalize": {Ops: augment.List{augment.Identity{}, augment.Normalize{}}},
		"set PadIfNeeded":                      {Ops: augment.List{augment.RandomCrop{Height: 12, Width: 4}}},
		"use a smaller kernel":                 {Ops: augment.List{augment.GaussianBlur{KernelWidth: 3, KernelHeight: 23}}},
		"cannot pad a floating-point image":    {Ops: augment.List{augment.ToFloats{}, augment.CenterCrop{Height: 12, Width: 4}}},
		"output image size 172776×65536":       {Ops: augment.List{augment.Resize{Shorter: 1 << 16}}},
		"output image size 65565×65547":        {Ops: augment.List{augment.RandomCrop{Height: 1, Width: 1, Padding: [4]int{1 << 16, 1 << 16}}}},
		"output image size 2×0":                {Ops: augment.List{augment.CenterCrop{Height: 11, Width: 29}, augment.RandomApply{P: new(1.0), Then: augment.List{augment.Resize{Height: 2, Width: 29}}}, augment.Resize{Shorter: 1, MaxSize: 2}}},
		"to an aspect ratio in the range":      {Ops: augment.List{augment.RandomResizedCrop{Height: 4, Width: 4, Ratio: &augment.Range{1e5, 1e5}}}},
		"MaxPixels":                            {MaxPixels: 100},
	} {
		if pix, _, err := runRecipe(r, file, 0); pix != nil || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want one containing %q", err, want)
		}
	}
	if _, _, err := runRecipe(Recipe{OnlyRGB: true}, readTestdata(t, "good/gray8.png"), 0); err == nil || !strings.Contains(err.Error(), "not in RGB mode") {
		t.Errorf("OnlyRGB and a gray file: %v", err)
	}
	if _, err := (Recipe{}).Run(file, 0, func(augment.Shape) []byte { return nil }); err == nil || !strings.Contains(err.Error(), "alloc returned 0 bytes") {
		t.Errorf("alloc returns nil: %v", err)
	}
}

func TestRecipeOnlyJPEGRejectsOtherFormats(t *testing.T) {
	for _, name := range strings.Fields("gray.jpeg rgb.jpeg q50.420.jpeg q50.420.progressive.jpeg") {
		file := readTestdata(t, "good/"+name)
		want, _, plainErr := runRecipe(Recipe{}, file, 0)
		got, _, err := runRecipe(Recipe{OnlyJPEG: true}, file, 0)
		if plainErr != nil || err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: OnlyJPEG changes the pixels, or there are errors: %v, %v", name, plainErr, err)
		}
	}
	for _, name := range strings.Fields("cmyk.jpeg gray8.png rgb8.png lossy.webp palette.gif rgb.bmp rgb.ppm rgb.tiff") {
		pix, _, err := runRecipe(Recipe{OnlyJPEG: true}, readTestdata(t, "good/"+name), 0)
		if pix != nil || err == nil || !strings.Contains(err.Error(), "not a grayscale or RGB JPEG image") {
			t.Errorf("%s: %d bytes, and the error %v", name, len(pix), err)
		}
	}
}

func TestRecipeOrientationMatchesDecoder(t *testing.T) {
	file := readTestdata(t, "good/turned.png")
	for _, upright := range []bool{false, true} {
		got, result, err := runRecipe(Recipe{Upright: upright}, file, 0)
		if err != nil {
			t.Fatal(err)
		}
		want := make([]byte, len(got))
		err = Decoder{Height: result.Height, Width: result.Width, Upright: upright}.Decode(want, file, 0, 0)
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("Upright is %v, and the pixels aren't the Decoder's: %v", upright, err)
		}
	}
}

var (
	imageNetMean = []float64{0.485, 0.456, 0.406}
	imageNetStd  = []float64{0.229, 0.224, 0.225}
	usualJitter  = augment.ColorJitter{
		Brightness: &augment.Range{0.6, 1.4}, Contrast: &augment.Range{0.6, 1.4}, Saturation: &augment.Range{0.6, 1.4}, Hue: &augment.Range{-0.1, 0.1},
	}
)

func BenchmarkRecipe(b *testing.B) {
	file := typicalJPEG(b)
	crop := augment.List{augment.RandomResizedCrop{Height: 224, Width: 224}, augment.RandomHorizontalFlip{}}
	floats := augment.List{augment.ToFloats{}, augment.Normalize{Mean: imageNetMean, Std: imageNetStd}}
	for _, recipe := range []struct {
		name string
		ops  augment.List
	}{
		{"crop", slices.Concat(crop, floats)},
		{"full", slices.Concat(crop, augment.List{augment.RandAugment{}, usualJitter}, floats, augment.List{augment.RandomErasing{Noise: true}})},
		{"evaluation", slices.Concat(augment.List{augment.Resize{Shorter: 256}, augment.CenterCrop{Height: 224, Width: 224}}, floats)},
	} {
		b.Run(recipe.name, func(b *testing.B) {
			dst := make([]byte, recipe.ops.Shape().Len())
			alloc := func(augment.Shape) []byte { return dst }
			b.ReportAllocs()
			doubts := 0
			for seed := uint64(0); b.Loop(); seed++ {
				_, err := Recipe{Ops: recipe.ops, Strict: true}.Run(file, seed, alloc)
				if err != nil && !strings.Contains(err.Error(), "may differ") {
					b.Fatal(err)
				} else if err != nil {
					doubts++
				}
			}
			b.ReportMetric(float64(doubts)/float64(b.N), "doubts/op")
		})
	}
}
