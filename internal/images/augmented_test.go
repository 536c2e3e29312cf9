package images

import (
	"bytes"
	"encoding/binary"
	"image"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/float16"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

func newSampleRand(epoch, sample int) *rand.Rand {
	return rand.New(rand.NewPCG(uint64(epoch), uint64(sample)))
}

func decodeSample(t *testing.T, d Decoder, file []byte, sample int) []byte {
	t.Helper()
	dst := make([]byte, d.Height*d.Width*d.Mode.channels()*d.valueType().Size())
	if err := d.Decode(dst, file, 0, sample); err != nil {
		t.Fatal(err)
	}
	return dst
}

func floatAt(values []byte, i int) float32 {
	return math.Float32frombits(binary.NativeEndian.Uint32(values[4*i:]))
}

// A Decoder with Augment set produces the same pixels as the equivalent Recipe, for planar float32, interleaved
// float16 and uint8 output.
func TestAugmentMatchesRecipe(t *testing.T) {
	file := readTestdata(t, "good/rgb8.png")
	const height, width = 11, 29
	changes := augment.List{augment.RandomCrop{Height: height, Width: width, Padding: [4]int{2, 2, 2, 2}}, augment.RandAugment{}, usualJitter}
	erasing := augment.List{augment.RandomApply{P: new(0.9), Then: augment.List{augment.RandomErasing{Noise: true}}}, augment.RandomErasing{Value: []float64{3}}}
	floats := augment.List{augment.ToFloats{}, augment.Normalize{Mean: []float64{0.5}, Std: []float64{0.25}}}
	for mode, first := range map[Mode]augment.Op{RGB: augment.Identity{}, Gray: augment.Grayscale{}} {
		for sample := range 20 {
			d := Decoder{
				Height: height, Width: width, Mode: mode, Planar: true, Type: batch.Float32, Mean: []float64{0.5}, Std: []float64{0.25},
				Augment: slices.Concat(changes, erasing), AugmentRand: newSampleRand,
			}
			seed := d.augmentSeed(0, sample)
			want, _, err := runRecipe(Recipe{Ops: slices.Concat(augment.List{first}, changes, floats, erasing)}, file, seed)
			if err != nil {
				t.Fatal(err)
			}
			planes := decodeSample(t, d, file, sample)
			d.Planar, d.Type = false, batch.Float16
			halves := decodeSample(t, d, file, sample)
			for i := range len(want) / 4 {
				v := floatAt(planes, i)
				half := binary.NativeEndian.Uint16(halves[2*(i%(height*width)*mode.channels()+i/(height*width)):])
				if math.Abs(float64(v-floatAt(want, i))) > 1e-6 || half != float16.FromFloat32Bits(math.Float32bits(v)) {
					t.Fatalf("%s, sample %d: value %d is %v, and %#x in float16, want %v", mode, sample, i, v, half, floatAt(want, i))
				}
			}

			d.Type, d.Mean, d.Std = 0, nil, nil
			d.Augment = slices.Concat(changes, augment.List{augment.RandomErasing{Value: []float64{200}, V2: true}})
			want, _, err = runRecipe(Recipe{Ops: slices.Concat(augment.List{first}, d.Augment)}, file, seed)
			if err != nil || !bytes.Equal(decodeSample(t, d, file, sample), want) {
				t.Fatalf("%s, sample %d: the bytes differ: %v", mode, sample, err)
			}
		}
	}
}

// Setting Augment does not change the random crop or flip. The random choices of the augmentations are independent of
// the flip, and of the choices made for another column.
func TestAugmentIsSeededIndependently(t *testing.T) {
	file := readTestdata(t, "good/q50.420.jpeg")
	plain := Decoder{Height: 8, Width: 8, Crop: Random(newSampleRand), Flip: newSampleRand, Type: batch.BFloat16, AugmentRand: newSampleRand}
	same, first := plain, plain
	same.Augment = augment.List{augment.Identity{}}
	first.Augment = augment.List{augment.RandomSolarize{}}
	second := first
	second.Column = "other"
	seen := map[[3]bool]bool{}
	for sample := range 64 {
		want := decodeSample(t, plain, file, sample)
		changed := func(d Decoder) bool { return !bytes.Equal(decodeSample(t, d, file, sample), want) }
		if changed(same) {
			t.Fatalf("sample %d: Identity changes the image", sample)
		}
		seen[[3]bool{tossCoin(newSampleRand(0, sample)), changed(first), changed(second)}] = true
	}
	if len(seen) != 8 {
		t.Errorf("the flip and the choices of two columns depend on each other: %v", seen)
	}
}

func TestAugmentRejectsInvalidOptions(t *testing.T) {
	with := func(ops ...augment.Op) func(*Decoder) { return func(d *Decoder) { d.Augment = ops } }
	for want, change := range map[string]func(*Decoder){
		"cannot be applied to a mask":              func(d *Decoder) { d.Mode = Labels },
		"set it only for the image column":         func(d *Decoder) { d.Photo = "photo" },
		"without alpha":                            func(d *Decoder) { d.Mode = RGBA },
		"requires 8-bit images":                    func(d *Decoder) { d.Type = batch.Uint16 },
		"16-bit grayscale":                         func(d *Decoder) { d.Type = batch.Float32 },
		"set Decoder.AugmentRand":                  func(d *Decoder) { d.AugmentRand = nil },
		"cannot contain RandAugment when":          func(d *Decoder) { d.Frame = image.Pt(58, 22) },
		"cannot contain augment.ToFloats":          with(augment.ToFloats{}),
		"requires a floating-point type":           with(augment.RandomErasing{Noise: true}),
		"RandomErasing must be the last":           with(augment.RandomErasing{}, augment.RandAugment{}),
		"RandAugment: invalid Magnitude value 31":  with(augment.RandAugment{Magnitude: new(31)}),
		"set Grayscale.Channels":                   with(augment.Grayscale{}),
		"must not change the image size":           with(augment.CenterCrop{Height: 2, Width: 2}),
		"invalid operation type *augment.Identity": with(&augment.Identity{}),
	} {
		d := Decoder{Height: 11, Width: 29, Augment: augment.List{augment.RandAugment{}}, AugmentRand: newSampleRand}
		change(&d)
		dst := make([]byte, 11*29*d.Mode.channels()*d.valueType().Size())
		if err := d.Decode(dst, readTestdata(t, "good/gray16.png"), 0, 0); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want one containing %q", err, want)
		}
	}
}

func BenchmarkAugment(b *testing.B) {
	file := typicalJPEG(b)
	d := Decoder{
		Height: 224, Width: 224, Crop: Random(newSampleRand), Flip: newSampleRand, Planar: true, Type: batch.Float32, Mean: imageNetMean, Std: imageNetStd,
		Augment: augment.List{augment.RandAugment{}, usualJitter, augment.RandomErasing{Noise: true}}, AugmentRand: newSampleRand,
	}
	dst := make([]byte, 4*3*224*224)
	b.ReportAllocs()
	for sample := 0; b.Loop(); sample++ {
		if err := d.Decode(dst, file, 0, sample); err != nil {
			b.Fatal(err)
		}
	}
}
