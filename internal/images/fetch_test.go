package images_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"image"
	"iter"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/shards/images"
)

// countingAllocator is a batch.Allocator that counts the buffers that have not been released.
type countingAllocator struct{ inUse atomic.Int64 }

func (s *countingAllocator) Get(n int) ([]byte, error) {
	s.inUse.Add(1)
	return bytes.Repeat([]byte{0xa5}, n), nil
}
func (s *countingAllocator) Put([]byte) { s.inUse.Add(-1) }

// fetchFromFiles returns a fetch function that builds batches with text, image and label columns. The image of sample
// i is files[i%len(files)].
func fetchFromFiles(alloc batch.Allocator, files ...[]byte) func(context.Context, batch.Step) (*batch.Batch, error) {
	return func(_ context.Context, step batch.Step) (*batch.Batch, error) {
		fields := []batch.Field{
			{Name: "text", Type: batch.Uint16, Shape: []int{-1, 2}},
			{Name: "image", Type: batch.Uint8, Shape: []int{-1}},
			{Name: "label", Type: batch.Int32},
		}
		total := 0
		for _, sample := range step.Samples {
			total += len(files[sample%len(files)])
		}
		layout, err := batch.NewLayout(fields, len(step.Samples), 2*len(step.Samples), total)
		if err != nil {
			return nil, err
		}
		b, err := batch.New(step, layout, alloc)
		if err != nil {
			return nil, err
		}
		text, image := b.Column("text"), b.Column("image")
		text.Offsets[0], image.Offsets[0] = 0, 0
		for i, sample := range step.Samples {
			file := files[sample%len(files)]
			text.Offsets[i+1], image.Offsets[i+1] = int32(2*i+2), image.Offsets[i]+int32(len(file))
			copy(image.Row(i).Data, file)
			copy(batch.View[uint16](text)[4*i:], []uint16{uint16(sample), 1, 2, 3})
			batch.View[int32](b.Column("label"))[i] = int32(-sample)
		}
		return b, nil
	}
}

func readValidJPEG(t *testing.T, name string) []byte {
	t.Helper()
	file, err := os.ReadFile("testdata/good/" + name + ".jpeg")
	if err != nil {
		t.Fatal(err)
	}
	return file
}

var plan = batch.Plan{Size: 5, Samples: func(epoch, skip int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for k := skip; k < 60 && yield(k); k++ {
		}
	}
}}

// Fetch produces the same pixels as Decode and leaves the other columns unchanged. It decodes at most GOMAXPROCS
// images concurrently, and releases all buffers.
func TestFetchMatchesDecode(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(3))
	kinds := [][]byte{readValidJPEG(t, "q50.420"), readValidJPEG(t, "gray"), readValidJPEG(t, "rgb")}
	in, out := &countingAllocator{}, &countingAllocator{}
	var now, most atomic.Int64
	d := images.Decoder{Column: "image", Height: 30, Width: 20, Planar: true, Alloc: out}
	d.Crop = func(epoch, sample int, from, _ image.Point) image.Rectangle {
		return image.Rect(sample, epoch, from.X, from.Y)
	}
	counting := d
	counting.Crop = func(epoch, sample int, from, to image.Point) image.Rectangle {
		n := now.Add(1)
		defer now.Add(-1)
		for m := most.Load(); n > m && !most.CompareAndSwap(m, n); m = most.Load() {
		}
		runtime.Gosched()
		return d.Crop(epoch, sample, from, to)
	}
	steps := 0
	l := loader.New(plan, counting.Fetch(fetchFromFiles(in, kinds...)), loader.Config{Workers: 6})
	for b, err := range l.Epoch(t.Context(), 4, 1) {
		if err != nil {
			t.Fatal(err)
		}
		steps++
		if f, want := b.Column("image").Field, (batch.Field{Name: "image", Type: batch.Uint8, Shape: []int{3, 30, 20}}); !f.Equal(want) {
			t.Fatalf("the column is %v, want %v", f, want)
		}
		for i, sample := range b.Samples {
			want := make([]byte, 3*30*20)
			if err := d.Decode(want, kinds[sample%3], 4, sample); err != nil {
				t.Fatal(err)
			}
			if !bytes.Equal(b.Column("image").Row(i).Data, want) {
				t.Errorf("sample %d: Fetch and Decode return different pixels", sample)
			}
			if text := batch.View[uint16](b.Column("text").Row(i)); !slices.Equal(text, []uint16{uint16(sample), 1, 2, 3}) {
				t.Errorf("sample %d has the text %v", sample, text)
			}
			if label := batch.View[int32](b.Column("label"))[i]; label != int32(-sample) {
				t.Errorf("sample %d has the label %d", sample, label)
			}
		}
	}
	if steps != 11 || in.inUse.Load() != 0 || out.inUse.Load() != 0 || most.Load() > 3 {
		t.Errorf("%d steps; %d and %d slabs are left; %d images were decoded at once", steps, in.inUse.Load(), out.inUse.Load(), most.Load())
	}
}

// If an image cannot be decoded, the error includes the sample index, and no buffer is leaked.
func TestFetchErrorIdentifiesSample(t *testing.T) {
	ok := readValidJPEG(t, "q50.420")
	boom := errors.New("boom")
	for name, c := range map[string]struct {
		bad  []byte
		crop images.Crop
		want string
	}{
		"corrupt": {bad: ok[:500], want: "sample 7: images: "},
		"size":    {bad: readValidJPEG(t, "gray"), want: "sample 7: images: image size is 150×103"},
		"panic": {bad: ok, want: "sample 7: panic: boom", crop: func(_, sample int, from, _ image.Point) image.Rectangle {
			if sample == 7 {
				panic(boom)
			}
			return image.Rectangle{Max: from}
		}},
		"exit": {bad: ok, want: "sample 7: the Crop function called runtime.Goexit", crop: func(_, sample int, from, _ image.Point) image.Rectangle {
			if sample == 7 {
				runtime.Goexit()
			}
			return image.Rectangle{Max: from}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			d := images.Decoder{Column: "image", Height: 103, Width: 150, Crop: c.crop}
			if name == "size" {
				d.Height = 102
				d.Crop = nil
			}
			in, out := &countingAllocator{}, &countingAllocator{}
			d.Alloc = out
			all := slices.Repeat([][]byte{ok}, 8)
			all[7] = c.bad
			fetch := d.Fetch(fetchFromFiles(in, all...))
			step := batch.Step{Samples: []int{7}}
			for range 2*runtime.GOMAXPROCS(0) + 2 { // more calls than there are decoders
				b, err := fetch(t.Context(), step)
				var sample *batch.SampleError
				if b != nil || !errors.As(err, &sample) || sample.Sample != 7 || !strings.Contains(err.Error(), c.want) {
					t.Fatalf("fetch = %v, %v, want a SampleError containing %q", b, err, c.want)
				}
			}
			if in.inUse.Load() != 0 || out.inUse.Load() != 0 {
				t.Errorf("%d and %d slabs are left", in.inUse.Load(), out.inUse.Load())
			}
		})
	}
}

func TestFetchReportsBadColumnAndUpstreamError(t *testing.T) {
	ok := readValidJPEG(t, "q50.420")
	step := batch.Step{Samples: []int{1}}
	for column, want := range map[string]string{
		"":      `column "" not found`,
		"photo": `column "photo" not found; available columns: [text uint16[-1 2] image uint8[-1] label int32]`,
		"label": "column label int32 does not contain image files",
		"text":  "column text uint16[-1 2] does not contain image files",
	} {
		in := &countingAllocator{}
		_, err := images.Decoder{Column: column, Height: 103, Width: 150}.Fetch(fetchFromFiles(in, ok))(t.Context(), step)
		if err == nil || !strings.Contains(err.Error(), want) || in.inUse.Load() != 0 {
			t.Errorf("%q: %v, want %q; %d slabs are left", column, err, want, in.inUse.Load())
		}
	}
	broken := errors.New("no such shard")
	fetch := images.Decoder{Column: "image", Height: 103, Width: 150}.Fetch(func(context.Context, batch.Step) (*batch.Batch, error) { return nil, broken })
	if _, err := fetch(t.Context(), step); !errors.Is(err, broken) {
		t.Errorf("a fetch that fails: %v", err)
	}
}

// A canceled fetch returns the cancellation cause and releases its buffers, whether it was decoding or waiting for a
// free decoder.
func TestFetchCancelled(t *testing.T) {
	in, out := &countingAllocator{}, &countingAllocator{}
	ctx, cancel := context.WithCancelCause(t.Context())
	enough := errors.New("enough")
	d := images.Decoder{Column: "image", Height: 9, Width: 9, Alloc: out}
	d.Crop = func(_, sample int, from, _ image.Point) image.Rectangle {
		if sample == 3 {
			cancel(enough)
		}
		<-ctx.Done() // keep all decoders busy until cancellation
		return image.Rectangle{Max: from}
	}
	fetch := d.Fetch(fetchFromFiles(in, readValidJPEG(t, "q50.420")))
	var wait sync.WaitGroup
	for i := range 4 {
		wait.Go(func() {
			samples := slices.Repeat([]int{i}, 2*runtime.GOMAXPROCS(0))
			samples[0] = 3
			if b, err := fetch(ctx, batch.Step{Samples: samples}); b != nil || !errors.Is(err, enough) {
				t.Errorf("canceled fetch = %v, %v, want nil, %v", b, err, enough)
			}
		})
	}
	wait.Wait()
	if in.inUse.Load() != 0 || out.inUse.Load() != 0 {
		t.Errorf("%d and %d slabs are left", in.inUse.Load(), out.inUse.Load())
	}
}

func TestDecoderLayout(t *testing.T) {
	in, err := batch.NewLayout([]batch.Field{{Name: "image", Type: batch.Uint8, Shape: []int{-1}}, {Name: "label", Type: batch.Int64}}, 64, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	out, err := images.Decoder{Column: "image", Height: 224, Width: 200}.Layout(in)
	if want := "[image uint8[224 200 3] label int64]"; err != nil || fmt.Sprint(out.Fields()) != want || out.Size() != 64*(224*200*3+8) {
		t.Errorf("%v of %d bytes, %v, want %s", out.Fields(), out.Size(), err, want)
	}
	if fmt.Sprint(in.Fields()) != "[image uint8[-1] label int64]" {
		t.Errorf("Layout changed the layout of the files to %v", in.Fields())
	}
}
