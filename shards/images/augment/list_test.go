package augment

import (
	"encoding/json"
	"math"
	"reflect"
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestSupportedReportsInvalidOperation(t *testing.T) {
	crop := CenterCrop{Height: 4, Width: 4}
	// In each list, only the last operation is invalid.
	for want, l := range map[string]List{
		"invalid operation type <nil>":                               {nil},
		"operation is only supported on Pillow images":               {ToBytes{}, ColorJitter{}},
		"Resize: the image has already been converted to floats":     {ToFloats{}, Resize{Shorter: 4}},
		"v1's bilinear and bicubic resizing":                         {ToBytes{}, Resize{Shorter: 4}},
		"CenterCrop: the image has already been converted to floats": {crop, ToFloats{}, CenterCrop{Height: 5, Width: 4}},
		"RandomCrop: the image has already been converted to floats": {ToFloats{}, RandomCrop{Height: 4, Width: 4, PadIfNeeded: true}},
		"cannot follow RandomErasing":                                {ToFloats{}, RandomApply{Then: List{RandomErasing{}}}, RandomHorizontalFlip{}},
		"requires a tensor":                                          {RandomErasing{}},
		"already been converted to floats; remove":                   {ToFloats{}, ToFloats{}},
		"add ToFloats before":                                        {Normalize{}},
		"Mean has 3 values":                                          {Grayscale{}, ToFloats{}, Normalize{Mean: []float64{1, 2, 3}, Std: []float64{1}}},
		"invalid Std [1e-60]":                                        {ToFloats{}, Normalize{Mean: []float64{1}, Std: []float64{1e-60}}},
		"invalid Value [256]":                                        {ToBytes{}, RandomErasing{Value: []float64{256}}},
		"three values must be equal":                                 {Grayscale{}, RandAugment{Fill: Color{1, 2, 3}}},
		"invalid Fill color [0 -1 0]":                                {TrivialAugmentWide{Fill: Color{0, -1}}},
		"invalid Magnitude value 9: must be between 0 and 4":         {RandAugment{Bins: new(5)}},
		"invalid Bins value 0":                                       {TrivialAugmentWide{Bins: new(0)}},
		"invalid Channels value 0":                                   {Grayscale{Channels: new(0)}},
		"invalid P value NaN":                                        {RandomGrayscale{P: new(math.NaN())}},
		"invalid Scale range [1 0.5]":                                {RandomResizedCrop{Height: 4, Width: 4, Scale: &Range{1, 0.5}}},
		"invalid Hue range [0 0.6]":                                  {ColorJitter{Hue: &Range{0, 0.6}}},
		"invalid Height 0":                                           {CenterCrop{}},
		"invalid Height 1099511627776":                               {RandomResizedCrop{Height: 1 << 40, Width: 1 << 40}},
		"invalid Padding value -1":                                   {RandomCrop{Height: 4, Width: 4, Padding: [4]int{-1}}},
		`invalid PaddingMode "wrap"`:                                 {RandomCrop{Height: 4, Width: 4, PaddingMode: "wrap"}},
		`invalid Interpolation "box"`:                                {Resize{Shorter: 4, Interpolation: "box"}},
		"invalid MaxSize 4":                                          {Resize{Shorter: 4, MaxSize: 4}},
		"Shorter and MaxSize cannot be combined":                     {Resize{Shorter: 4, Height: 4}},
		"invalid KernelWidth -1":                                     {GaussianBlur{KernelWidth: -1, KernelHeight: 3}},
		"invalid Threshold 256":                                      {ToBytes{}, RandomSolarize{Threshold: 256}},
		"must not change the image type":                             {RandomApply{Then: List{Grayscale{}}}},
		"RandomApply: Normalize":                                     {crop, RandomApply{Then: List{Normalize{}}}},
	} {
		n, why := l.Supported()
		if n != len(l)-1 || why == nil || !strings.Contains(why.Error(), want) {
			t.Errorf("%d operations are supported: %v, want %s", n, why, want)
		}
		if l.Shape() != l[:n].Shape() {
			t.Errorf("%s: the shape is %v, and the supported operations give %v", want, l.Shape(), l[:n].Shape())
		}
	}
}

func TestListOutputShape(t *testing.T) {
	crop := CenterCrop{Height: 4, Width: 6}
	for _, c := range []struct {
		list List
		want Shape
	}{
		{nil, Shape{Picture, 3, 0, 0}},
		{List{Resize{Shorter: 8}, Grayscale{}, ToBytes{}}, Shape{Bytes, 1, 0, 0}},
		{List{crop, Resize{Shorter: 8}, ToFloats{}}, Shape{Floats, 3, 8, 12}},
		{List{crop, RandomApply{Then: List{Resize{Shorter: 8}}}}, Shape{Picture, 3, 0, 0}},
		{List{crop, RandomApply{Then: List{Resize{Shorter: 8}, crop}}}, Shape{Picture, 3, 4, 6}},
	} {
		if got := c.list.Shape(); got != c.want {
			t.Errorf("%v gives %v, want %v", c.list, got, c.want)
		}
	}
}

func TestGeometricReturnsFirstGeometricOperation(t *testing.T) {
	colors := List{ColorJitter{}, GaussianBlur{}, RandomErasing{}}
	if name := colors.Geometric(); name != "" {
		t.Errorf("Geometric() = %q for a list without geometric operations, want an empty string", name)
	}
	if name := append(colors, RandomApply{Then: List{RandomVerticalFlip{}}}, RandAugment{}).Geometric(); name != "RandomVerticalFlip" {
		t.Errorf("the first geometric operation is %q", name)
	}
}

const exampleJSON = `[{"Magnitude":0,"Op":"RandAugment"},{"Op":"RandomApply","P":0,"Then":[{"Hue":[0,0.1],"Op":"ColorJitter","V2":true}]}]`

func TestListJSONEncoding(t *testing.T) {
	want := List{RandAugment{Magnitude: new(0)}, RandomApply{P: new(0.0), Then: List{ColorJitter{Hue: &Range{0, 0.1}, V2: true}}}}
	var got List
	if err := json.Unmarshal([]byte(exampleJSON), &got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v: %v", got, err)
	}
	if text, err := json.Marshal(want); err != nil || string(text) != exampleJSON {
		t.Errorf("got %s: %v", text, err)
	}
	for text, want := range map[string]string{
		`[{"Op":"Identity"},{"Op":"Mixup"}]`:   `operation 1: unknown operation "Mixup"`,
		`[null]`:                               "missing operation name",
		`[{"Op":"RandAugment","P":1}]`:         `RandAugment has no field "P"`,
		`[{"Op":"RandAugment","Fill":[1]}]`:    "Fill: the JSON array has 1 values, expected 3",
		`[{"Op":"ColorJitter","Hue":[0,0,0]}]`: "Hue: the JSON array has 3 values, expected 2",
		`[{"Op":"Resize","Shorter":1.5}]`:      "Resize.Shorter",
		strings.Repeat(`[{"Op":"RandomApply","Then":`, 40) + "[]" + strings.Repeat("}]", 40): "levels deep",
	} {
		if err := json.Unmarshal([]byte(text), &got); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}

// FuzzJSON checks that any List decoded from JSON can be validated, and is unchanged by another JSON round trip.
func FuzzJSON(f *testing.F) {
	f.Add(exampleJSON)
	f.Add(`[{"Op":"RandomCrop","Height":4,"Width":9,"Padding":[1,2,3,4]},{"Op":"Resize","Shorter":2,"MaxSize":3}]`)
	f.Add(`[{"Op":"ToFloats"},{"Op":"Normalize","Mean":[0],"Std":[1]},{"Op":"RandomErasing","Value":[],"Scale":null}]`)
	f.Fuzz(func(t *testing.T, text string) {
		var first, second List
		if json.Unmarshal([]byte(text), &first) != nil {
			return
		}
		if n, why := first.Supported(); (n == len(first)) != (why == nil) || first.Shape().Len() < 0 {
			t.Errorf("%d of %d operations give %v: %v", n, len(first), first.Shape(), why)
		}
		written, err := json.Marshal(first)
		if err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(written, &second); err != nil || !reflect.DeepEqual(first, second) {
			t.Errorf("%v became %v: %v", first, second, err)
		}
	})
}
