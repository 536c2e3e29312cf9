package storage_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/sampler"
)

// Read returns the correct values for the variable-length list, binary and string types that PyArrow writes.
// testdata/ragged.py generates the file.
func TestReadRaggedColumnsWrittenByPyArrow(t *testing.T) {
	s := storagetest.MustOpen(t, "testdata/ragged.arrow", storage.Options{})
	if got := fmt.Sprint(s.Fields()); got != "[list int32[-1] large_list float64[-1] pairs float32[-1 2] binary uint8[-1] large_binary uint8[-1] utf8 uint8[-1] large_utf8 uint8[-1]]" || s.Len() != 40 {
		t.Fatalf("got %d rows with fields %s, want the 40 rows and 7 fields of testdata/ragged.py", s.Len(), got)
	}
	samples := rand.New(rand.NewPCG(1, 1)).Perm(40)
	b, err := s.Read(t.Context(), batch.Step{Samples: samples})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	for k, i := range samples {
		var list []int32
		var large []float64
		var pairs []float32
		var text []byte
		for item := range i * i % 7 {
			v := 10*i + item
			list, large, pairs, text = append(list, int32(v)), append(large, float64(v)), append(pairs, float32(v), -float32(v)), append(text, byte('a'+v%26))
		}
		if got := batch.View[int32](b.Column("list").Row(k)); !slices.Equal(got, list) {
			t.Errorf("sample %d: list %v, want %v", i, got, list)
		}
		if got := batch.View[float64](b.Column("large_list").Row(k)); !slices.Equal(got, large) {
			t.Errorf("sample %d: large_list %v, want %v", i, got, large)
		}
		if got := b.Column("pairs").Row(k); !slices.Equal(batch.View[float32](got), pairs) || got.Rows != len(list) {
			t.Errorf("sample %d: pairs %v, want %v", i, got, pairs)
		}
		for _, name := range []string{"binary", "large_binary", "utf8", "large_utf8"} {
			if got := b.Column(name).Row(k).Data; !bytes.Equal(got, text) {
				t.Errorf("sample %d: %s %q, want %q", i, name, got, text)
			}
		}
	}
	if v, err := verify.Dataset("testdata/ragged.arrow", storage.Options{}, nil, func(p verify.Problem) { t.Error(p) }); err != nil || v.Rows != 40 {
		t.Errorf("Verify = %+v, %v; want 40 rows", v, err)
	}
}

// Options.MaxLength truncates lists, and Options.Pad pads them to the longest list in the batch. Open rejects invalid
// uses of either option.
func TestListPaddingAndTruncation(t *testing.T) {
	plain := storagetest.MustOpen(t, "testdata/ragged.arrow", storage.Options{})
	pad := map[string]float64{"list": -1, "pairs": 0.5}
	for _, most := range []int{0, 1, 3, 6, 100} {
		padded := storagetest.MustOpen(t, "testdata/ragged.arrow", storage.Options{Pad: pad, MaxLength: most})
		for range 20 {
			step := batch.Step{Samples: rand.Perm(plain.Len())[:rand.IntN(10)]}
			a, errA := plain.Read(t.Context(), step)
			b, errB := padded.Read(t.Context(), step)
			if err := errors.Join(errA, errB); err != nil {
				t.Fatal(err)
			}
			for _, f := range plain.Fields() {
				from, to := a.Column(f.Name), b.Column(f.Name)
				value, padded := pad[f.Name]
				longest := 0
				for row := range step.Samples {
					want, got := batch.Append[float64](nil, from.Row(row)), batch.Append[float64](nil, to.Row(row))
					size := f.Item().Values()
					if most > 0 && f.Type != batch.Uint8 { // text is not truncated
						want = want[:min(len(want), most*size)]
					}
					longest = max(longest, len(want)/size)
					for padded && len(want) < len(got) {
						want = append(want, value)
					}
					if !slices.Equal(got, want) {
						t.Fatalf("MaxLength %d, column %v, sample %d: %v, want %v", most, f, step.Samples[row], got, want)
					}
				}
				if padded && len(step.Samples) > 0 && to.Shape[0] != longest {
					t.Errorf("MaxLength %d: the rows of column %v have %d items, want %d", most, f, to.Shape[0], longest)
				}
			}
			a.Release()
			b.Release()
		}
	}
	for want, opts := range map[string]storage.Options{
		`"utf8", which does not contain variable-length lists`: {Pad: map[string]float64{"utf8": 0}},
		"with 0.5: the value is not valid":                     {Pad: map[string]float64{"list": 0.5}},
		"the batches have no such column":                      {Pad: map[string]float64{"other": 0}},
		"MaxLength":                                            {Columns: []string{"utf8"}, MaxLength: 1},
	} {
		if _, err := storage.Open("testdata/ragged.arrow", opts); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %s", opts, err, want)
		}
	}
}

// Batches with variable-length columns are transferred to a device intact, even though their sizes differ.
func TestRaggedBatchesAreCopiedToDevice(t *testing.T) {
	want := storagetest.NewRaggedTable(100)
	dir := want.Write(t, 40, 7)
	dev := pinned.NewHost()
	pool := pinned.NewPool(dev, pinned.PoolConfig{Poison: true})
	s := storagetest.MustOpen(t, dir, storage.Options{Alloc: pool})
	order := sampler.Distributed{Order: sampler.Shuffled(s.Len()), Seed: 1, Global: 8}
	feeder := pinned.NewFeeder(loader.New(order.Batches(), s.Read, loader.Config{}).Epochs, dev, pinned.FeederConfig{})
	sizes := map[int]bool{}
	seen := make([]int, want.Rows)
	for b, err := range feeder.Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Fatal(err)
		}
		sizes[b.Bytes()] = true
		dev.Queue(func() {
			for c, f := range want.Fields {
				column := b.Column(f.Name)
				for k, sample := range b.Samples {
					seen[sample]++
					if got := column.Row(k).Data; !bytes.Equal(got, want.ValueBytes(c, sample)) {
						t.Errorf("column %v, sample %d: % x, want % x", f, sample, got, want.ValueBytes(c, sample))
					}
				}
				if !f.Ragged() {
					continue
				}
				at, items := b.Layout.Offsets(f.Name)
				if last := binary.NativeEndian.Uint32(b.Slab[at+4*len(b.Samples):]); int(last) != items || &column.Offsets[0] != &batch.View[int32](batch.Column{Field: batch.Field{Type: batch.Int32}, Data: b.Slab[at:]})[0] {
					t.Errorf("column %v: offsets at %d end with %d, want %d", f, at, last, items)
				}
			}
		})
	}
	if err := errors.Join(feeder.Close(), pool.Close(), dev.Close()); err != nil {
		t.Error(err)
	}
	if len(sizes) < 5 || slices.Max(seen) != len(want.Fields) || slices.Min(seen) != len(want.Fields) {
		t.Errorf("batches of %d sizes, samples seen %v times", len(sizes), seen)
	}
}

// If a variable-length column has invalid offsets, Read fails for the affected rows only, and Verify reports the
// file.
func TestInvalidListOffsetsAreDetected(t *testing.T) {
	offsets := func(of ...int32) (b []byte) {
		for _, v := range of {
			b = binary.LittleEndian.AppendUint32(b, uint32(v))
		}
		return b
	}
	for _, tt := range []struct {
		second, third int32 // replacements for 3 and 5 in the offsets 0, 3, 5, 9
		bad           []int // rows that must fail
		want          string
	}{
		{-1, 5, []int{0, 1}, "row 0: offsets 0 to 4294967295 are out of range for 9 items"},
		{3, 10, []int{1, 2}, "row 1: offsets 3 to 10 are out of range for 9 items"},
		{6, 5, []int{1}, "row 1: offsets 6 to 5 are out of range for 9 items"},
		{3, math.MinInt32, []int{1, 2}, "row 1: offsets 3 to 2147483648 are out of range for 9 items"},
	} {
		dir := filepath.Join(t.TempDir(), "shards")
		w, err := write.Create(dir, write.WriterConfig{})
		if err != nil {
			t.Fatal(err)
		}
		defer w.Abort()
		x, y := batch.Ragged("x", [][]int16{{1, 2, 3}, {4, 5}, {6, 7, 8, 9}}), batch.Values("y", []int8{0, 1, 2})
		if err := errors.Join(w.Write(x, y), w.Close()); err != nil {
			t.Fatal(err)
		}
		name := slashpath.Join(dir, "part-00000.arrow")
		storagetest.ReplaceInFile(t, name, offsets(0, 3, 5, 9), offsets(0, tt.second, tt.third, 9))
		want := fmt.Sprintf(`shards: %s: record batch 0: column "x": malformed %s`, name, tt.want)
		alloc := &countingAllocator{}
		s := storagetest.MustOpen(t, dir, storage.Options{Alloc: alloc})
		for row := range 3 {
			b, err := s.Read(t.Context(), batch.Step{Samples: []int{row}})
			var at *batch.SampleError
			if bad := slices.Contains(tt.bad, row); bad != errors.As(err, &at) || !bad && err != nil || bad && at.Sample != row {
				t.Errorf("%+v: row %d: %v", tt, row, err)
			} else if row == tt.bad[0] && err.Error() != fmt.Sprintf("sample %d: %s", row, want) {
				t.Errorf("%+v: row %d: %v, want %s", tt, row, err, want)
			}
			if err == nil {
				b.Release()
			}
		}
		if n := alloc.inUse.Load(); n != 0 {
			t.Errorf("%d buffers were not released", n)
		}
		// The other column is still readable.
		storagetest.CheckSamples(t, storagetest.MustOpen(t, dir, storage.Options{Columns: []string{"y"}}), storagetest.Table{Fields: []batch.Field{y.Field}, Rows: 3, Columns: [][]byte{y.Data}, Ends: make([][]int, 1)}, 0, 1, 2)
		// Otherwise Verify would report a checksum mismatch first.
		if err := os.Remove(filepath.Join(dir, "index.json")); err != nil {
			t.Fatal(err)
		}
		var problems []string
		if v, err := verify.Dataset(dir, storage.Options{}, nil, func(p verify.Problem) { problems = append(problems, "shards: "+p.String()) }); err != nil || v.Bad != 1 || !slices.Equal(problems, []string{want}) {
			t.Errorf("%+v: Verify: %+v, %v, %q, want %s", tt, v, err, problems, want)
		}
	}
}

// If a shard with variable-length columns is truncated after Open, Read returns a SampleError and leaks no buffers.
func TestRaggedShardTruncatedAfterOpenIsDetected(t *testing.T) {
	needs.ChangingOpenFiles(t)
	rows := storagetest.NewRaggedTable(3000)
	dir := rows.Write(t, 0, 0)
	name := filepath.Join(dir, "part-00000.arrow")
	info, err := os.Stat(name)
	if err != nil {
		t.Fatal(err)
	}
	for size := info.Size() - 1; size > 0; size -= 20_011 {
		alloc := &countingAllocator{}
		s := storagetest.MustOpen(t, dir, storage.Options{Alloc: alloc})
		if err := os.Truncate(name, size); err != nil {
			t.Fatal(err)
		}
		var at *batch.SampleError
		if _, err := s.Read(t.Context(), batch.Step{Samples: []int{5, 2999, 17, 18}}); !errors.As(err, &at) || !strings.Contains(err.Error(), name+": record batch 0: ") {
			t.Errorf("cut at %d of %d: %v", size, info.Size(), err)
		}
		if n := alloc.inUse.Load(); n != 0 {
			t.Errorf("%d buffers were not released", n)
		}
		dir = rows.Write(t, 0, 0)
		name = filepath.Join(dir, "part-00000.arrow")
	}
}

// With variable-length columns, the Writer starts a new record batch after about 1 MiB, and a new shard after
// RowsPerShard rows.
func TestWriterLimitsRaggedRecordBatchSize(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "shards")
	w, err := write.Create(dir, write.WriterConfig{RowsPerShard: 5})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Abort()
	x := batch.Ragged("x", slices.Repeat([][]uint8{make([]uint8, 400_000)}, 7))
	if err := errors.Join(w.Write(x), w.Close()); err != nil {
		t.Fatal(err)
	}
	fields := []batch.Field{x.Field}
	if _, batches := storagetest.ReadArrow(t, dir, fields); !slices.Equal(batches, []int{3, 2, 2}) {
		t.Errorf("record batch sizes = %v, want [3 2 2]", batches)
	}
}
