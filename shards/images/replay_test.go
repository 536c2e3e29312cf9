package images

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"hash/crc32"
	"image"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/deferred"
	"github.com/shardfeed/shardfeed/shards/images/internal/pixels"
)

// replayCase is a line from testdata/replay.py.
type replayCase struct {
	WidthFirst, Gray bool
	File             string
	Size             [2]int
	Results          []struct {
		Operations []deferred.Operation `json:"Steps"`
		Channels   int
		Size       [2]int
		CRC        uint32
	}
}

func replayCases(t testing.TB) (cases []replayCase) {
	packed, err := os.ReadFile(cmp.Or(os.Getenv("SHARDFEED_REPLAY"), "testdata/replay.jsonl.gz"))
	if err != nil {
		t.Fatal(err)
	}
	text, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		t.Fatal(err)
	}
	for lines := json.NewDecoder(text); lines.More(); {
		var c replayCase
		if err := lines.Decode(&c); err != nil {
			t.Fatal(err)
		}
		cases = append(cases, c)
	}
	if len(cases) == 0 {
		t.Fatal("no cases")
	}
	return cases
}

func (c *replayCase) input(t testing.TB) deferred.Input {
	s := deferred.Input{Width: c.Size[0], Height: c.Size[1]}
	switch m := noise(s.Width, s.Height); {
	case c.File != "":
		s.Data = read(t, c.File)
	case c.Gray:
		s.Depth = deferred.Gray
		s.Data = make([]byte, s.Width*s.Height)
		pixels.StorePlanar(s.Data, m, 1)
	default:
		s.Depth = deferred.RGB
		s.Data = m.Pix
	}
	for _, r := range c.Results {
		output := make([]byte, r.Channels*r.Size[0]*r.Size[1])
		s.Results = append(s.Results, deferred.Result{Operations: r.Operations, Channels: r.Channels, Form: deferred.Interleaved, Output: output})
	}
	return s
}

func TestReplayGivesPillowsPixels(t *testing.T) {
	var replayer Replayer
	results, doubts := 0, 0
	for _, c := range replayCases(t) {
		if c.File != "" && !FastBaseline() {
			continue
		}
		s := c.input(t)
		before := bytes.Clone(s.Data)
		replayer.Replay([]deferred.Input{s}, c.WidthFirst)
		if !bytes.Equal(s.Data, before) {
			t.Fatalf("the source has changed: %+v", c)
		}
		for i, r := range s.Results {
			results++
			switch why := r.Refusal; {
			case why != nil && (strings.Contains(why.Error(), "very narrow") || strings.Contains(why.Error(), "floating-point rounding")):
				doubts++
			case why != nil || crc32.ChecksumIEEE(r.Output) != c.Results[i].CRC:
				t.Errorf("wrong pixels (refusal: %v) of %q %v, gray %v, for %v", why, c.File, c.Size, c.Gray, r.Operations)
			}
		}
	}
	t.Logf("%d of %d results were refused", doubts, results)
	if doubts > results/50 {
		t.Fail()
	}
}

func operation(op string, args ...float64) deferred.Operation {
	return deferred.Operation{Op: op, Args: args}
}

// replayPixels returns the interleaved result of some operations on an image.
func replayPixels(t *testing.T, m *pixels.Image, size image.Point, operations ...deferred.Operation) []byte {
	t.Helper()
	results := []deferred.Result{{Operations: operations, Channels: 3, Form: deferred.Interleaved, Output: make([]byte, 3*size.X*size.Y)}}
	new(Replayer).Replay([]deferred.Input{{Data: m.Pix, Depth: deferred.RGB, Width: m.Width, Height: m.Height, Results: results}}, true)
	if why := results[0].Refusal; why != nil {
		t.Fatalf("%v: %v", operations, why)
	}
	return results[0].Output
}

// pillowFilters has Pillow's numbers of the filters that Pillow and PyTorch share.
var pillowFilters = map[pixels.Filter]float64{pixels.Bilinear: 2, pixels.Bicubic: 3}

func TestTensorResizeGivesPyTorchsPixels(t *testing.T) {
	crop := func(r [4]int) deferred.Operation {
		return operation("crop", float64(r[0]), float64(r[1]), float64(r[2]), float64(r[3]))
	}
	tested := 0
	for _, c := range resizeCases(t) {
		filter, ok := pillowFilters[c.Filter]
		if !ok || c.Library != "torch" {
			continue
		}
		tested++
		operations := []deferred.Operation{crop(c.Part), operation("tensor_resize", float64(c.Size[0]), float64(c.Size[1]), filter), crop(c.Window)}
		if c.Mirror {
			operations = append(operations, operation("transpose", 0))
		}
		size := image.Pt(c.Window[2]-c.Window[0], c.Window[3]-c.Window[1])
		if got := replayPixels(t, noise(c.Source[0], c.Source[1]), size, operations...); crc32.ChecksumIEEE(got) != c.CRC {
			t.Errorf("wrong pixels for %+v", c)
		}
	}
	if tested == 0 {
		t.Error("no cases")
	}
}

// In a chain, each resize rounds as its own library does.
func TestReplayMixesResizes(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	var c codec
	for range 100 {
		source := noise(1+r.IntN(40), 1+r.IntN(40))
		want := source
		var operations []deferred.Operation
		for range 3 {
			size := image.Pt(1+r.IntN(40), 1+r.IntN(40))
			to := pixels.Resizing{
				Part: image.Rectangle{Max: want.Size()}, Size: size, Window: image.Rectangle{Max: size},
				Filter: pixels.Bilinear + pixels.Filter(r.IntN(2)), Tensor: r.IntN(2) == 0, WidthFirst: true,
			}
			op := "resize"
			if to.Tensor {
				op = "tensor_resize"
			}
			operations = append(operations, operation(op, float64(size.X), float64(size.Y), pillowFilters[to.Filter]))
			next := new(pixels.Image)
			c.resize(next, want, to)
			want = next
		}
		if !bytes.Equal(replayPixels(t, source, want.Size(), operations...), interleaved(want)) {
			t.Fatalf("wrong pixels of %v for %v", source.Size(), operations)
		}
	}
}

// fileInput returns an input with one result of width×height pixels.
func fileInput(t testing.TB, file []byte, width, height int, operations ...deferred.Operation) deferred.Input {
	s, err := openSource(file)
	if err != nil {
		t.Fatal(err)
	}
	result := deferred.Result{Operations: operations, Channels: 3, Form: deferred.Planes, Output: make([]byte, 3*width*height)}
	return deferred.Input{Data: file, Width: s.size.X, Height: s.size.Y, Results: []deferred.Result{result}}
}

func TestReplayKeepsTheLastFile(t *testing.T) {
	if !FastBaseline() {
		t.Skip("the processor has no AVX2")
	}
	var replayer Replayer
	for i, c := range []struct {
		name  string
		left  float64
		whole bool
	}{
		{"420.q90", 0, false},
		{"420.q90", 9, true},
		{"420.q75", 0, true}, // more views are likely
		{"420.q75", 9, true},
		{"420.q10", 0, true},
		{"420.q90", 9, false}, // the last file had only one
	} {
		file := read(t, "baseline/"+c.name+".jpeg")
		got, want := fileInput(t, file, 4, 4, operation("crop", c.left, 0, c.left+4, 4)), fileInput(t, file, 4, 4, operation("crop", c.left, 0, c.left+4, 4))
		replayer.Replay([]deferred.Input{got}, false)
		new(Replayer).Replay([]deferred.Input{want}, false)
		if r := got.Results[0]; r.Refusal != nil || !bytes.Equal(r.Output, want.Results[0].Output) {
			t.Errorf("call %d has wrong pixels: %v", i, r.Refusal)
		}
		if last := replayer.idle[0].lastFile; (last.region.Size() == last.size) != c.whole {
			t.Errorf("call %d has left %v decoded", i, last.region)
		}
	}
}

func TestReplayTellsFilesOfOneLengthApart(t *testing.T) {
	if !FastBaseline() {
		t.Skip("the processor has no AVX2")
	}
	pixelsOf := func(r *Replayer, file []byte) []byte {
		s := fileInput(t, file, 4, 4, operation("resize", 4, 4, 2))
		r.Replay([]deferred.Input{s}, false)
		if why := s.Results[0].Refusal; why != nil {
			t.Fatal(why)
		}
		return s.Results[0].Output
	}
	file := read(t, "baseline/420.q90.jpeg")
	other := bytes.Clone(file)
	other[bytes.Index(other, []byte("\xff\xdb"))+5]-- // the first value of a quantization table
	var replayer Replayer
	first := pixelsOf(&replayer, file)
	want := pixelsOf(new(Replayer), other)
	if bytes.Equal(first, want) {
		t.Fatal("the files have the same pixels")
	}
	if !bytes.Equal(pixelsOf(&replayer, other), want) {
		t.Error("the second file has wrong pixels")
	}
}

func TestReplayRefuses(t *testing.T) {
	file := read(t, "baseline/420.q90.jpeg")
	small := operation("resize", 4, 4, 2)
	cut, wider := fileInput(t, file, 4, 4, small), fileInput(t, file, 4, 4, small)
	cut.Data = file[:len(file)-40]
	wider.Width++
	sources := []deferred.Input{cut, wider}
	for _, s := range []deferred.Operation{
		operation("emboss"), operation("resize", 4, 4), operation("resize", 4, 4, 6), operation("resize", 4, 4, 2, 0, 0, 9999, 1), operation("resize", 60000, 60000, 2),
		operation("crop", 2, 2, 2, 3), operation("crop", 0, 0, 1.5, 2), operation("point"), operation("brightness", 1e39), operation("gaussian_blur", -1, 1),
		operation("affine", 4, 4, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0),
		operation("tensor_resize", 4, 4, 0), operation("tensor_resize", 4, 4, 4), operation("tensor_resize", 0, 4, 2), operation("tensor_resize", 4, 4, 2, 0, 0, 1, 1),
	} {
		sources = append(sources, fileInput(t, file, 4, 4, s, small))
	}
	sources = append(sources, fileInput(t, file, 4, 5, small))
	new(Replayer).Replay(sources, false)
	for i, s := range sources {
		if why := s.Results[0].Refusal; why == nil || strings.Contains(why.Error(), "panic") {
			t.Errorf("source %d with %v has the refusal %v", i, s.Results[0].Operations, why)
		}
	}
}

func TestReplayForgetsHugeImages(t *testing.T) {
	var replayer Replayer
	result := deferred.Result{Operations: []deferred.Operation{operation("pad", 0, 0, 4100, 4100, 0, 0, 0), operation("crop", 0, 0, 1, 1)}, Channels: 1, Form: deferred.Image, Output: []byte{0}}
	replayer.Replay([]deferred.Input{{Data: []byte{7}, Depth: deferred.Gray, Width: 1, Height: 1, Results: []deferred.Result{result}}}, false)
	if kept := replayer.idle[0].canvas.Capacity(); result.Output[0] != 7 || kept > 0 {
		t.Errorf("the pixel is %d, and memory for %d pixels is left", result.Output[0], kept)
	}
}

// No operations cause a panic.
func FuzzReplay(f *testing.F) {
	for _, c := range replayCases(f)[:40] {
		text, _ := json.Marshal(c.Results[0].Operations)
		f.Add(text, uint8(c.Size[0]), uint8(c.Size[1]))
	}
	f.Add([]byte(`[{"Op": "tensor_resize", "Args": [7, 30, 3]}, {"Op": "resize", "Args": [9, 2, 2]}]`), uint8(20), uint8(10))
	var replayer Replayer
	f.Fuzz(func(t *testing.T, text []byte, width, height uint8) {
		r := deferred.Result{Channels: 3, Form: deferred.Image}
		if json.Unmarshal(text, &r.Operations) != nil {
			return
		}
		m := noise(int(width), int(height))
		s := deferred.Input{Data: m.Pix, Depth: deferred.RGB, Width: m.Width, Height: m.Height, Results: []deferred.Result{r}}
		replayer.Replay([]deferred.Input{s}, false)
		if why := s.Results[0].Refusal; why == nil || strings.HasPrefix(why.Error(), "panic") { // the output is empty
			t.Fatalf("the refusal is %v", why)
		}
	})
}

// No axes cause a panic, or a write outside the output.
func FuzzReplayStrided(f *testing.F) {
	f.Add(0, 3, 1, 35, 35, 4, 1, uint8(105))        // planes
	f.Add(24, 5, 28, 9, 7, -4, 1, uint8(43))        // one mirrored channel, with gaps between its lines
	f.Add(1, 2, 0, 5, 5, 1<<62, 1, uint8(10))       // an overflow
	f.Add(136, 2, -28, 1, 3, 1, -1<<63, uint8(200)) // another
	m := noise(7, 5)
	var replayer Replayer
	f.Fuzz(func(t *testing.T, origin, outerLength, outerSource, outerTarget, length, source, target int, size uint8) {
		axes := []deferred.Axis{{Length: outerLength, Source: outerSource, Target: outerTarget}, {Length: length, Source: source, Target: target}}
		memory := make([]byte, 512)
		table := bytes.Repeat([]byte{1}, 3*256)
		results := []deferred.Result{{Channels: 3, Form: deferred.Strided, Origin: origin, Axes: axes, Table: table, Output: memory[:size]}}
		replayer.Replay([]deferred.Input{{Data: m.Pix, Depth: deferred.RGB, Width: m.Width, Height: m.Height, Results: results}}, false)
		why, end := results[0].Refusal, bytes.LastIndexByte(memory, 1)+1
		if why == nil && end != int(size) || why != nil && (end > 0 || strings.HasPrefix(why.Error(), "panic")) {
			t.Fatalf("the written bytes end at %d, and the refusal is %v", end, why)
		}
	})
}

// BenchmarkReplay makes float32 planes of a photo, as common training programs do.
func BenchmarkReplay(b *testing.B) {
	file := photo(b)
	whole := fileInput(b, file, 0, 0)
	r := rand.New(rand.NewPCG(1, 2))
	crop := Random(func(_, _ int) *rand.Rand { return r })
	result := func(width, height int, operations ...deferred.Operation) deferred.Result {
		return deferred.Result{Operations: operations, Channels: 3, Form: deferred.Planes, Table: make([]byte, 3*256*4), Output: make([]byte, 12*width*height)}
	}
	view := func(side int, more ...deferred.Operation) deferred.Result {
		p := crop(0, 0, image.Pt(whole.Width, whole.Height), image.Pt(side, side))
		operations := []deferred.Operation{operation("crop", float64(p.Min.X), float64(p.Min.Y), float64(p.Max.X), float64(p.Max.Y)), operation("resize", float64(side), float64(side), 3), operation("transpose", 0)}
		return result(side, side, append(operations, more...)...)
	}
	colors := []deferred.Operation{operation("brightness", 1.2), operation("contrast", 0.8), operation("color", 1.1), operation("hue", 9), operation("gaussian_blur", 1.1, 1.1)}
	views := []deferred.Result{view(224, colors...), view(224, colors...)}
	for range 8 {
		views = append(views, view(96, colors...))
	}
	run := func(name string, results ...deferred.Result) {
		b.Run(name, func(b *testing.B) {
			var replayer Replayer
			sources := []deferred.Input{whole}
			sources[0].Results = results
			for b.Loop() {
				replayer.Replay(sources, false)
				replayer.idle[0].lastFile.size = image.Point{} // as if the next file were another
			}
			if why := results[0].Refusal; why != nil {
				b.Fatal(why)
			}
		})
	}
	run("crop", view(224))
	run("two views", views[:2]...)
	run("ten views", views...)
	run("affine", view(224, operation("affine", 224, 224, 0.9, 0.4, -30, -0.4, 0.9, 50, 3, 124, 116, 104)))
	run("enlarge", result(480, 480, operation("resize", 853, 640, 2), operation("transpose", 0), operation("crop", 99, 99, 579, 579)))
	run("lanczos", result(512, 512, operation("resize", 682, 512, 1), operation("crop", 85, 0, 597, 512)))
}
