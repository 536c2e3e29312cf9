package storage_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/float16"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// newMixedTypeTable returns a random table with scalar columns of every numeric type, several fixed-size array
// columns, and a text column.
func newMixedTypeTable(rows int) storagetest.Table {
	var fields []batch.Field
	for typ := batch.Int8; typ <= batch.Float64; typ++ {
		fields = append(fields, batch.Field{Name: typ.String(), Type: typ}, batch.Field{Name: fmt.Sprintf("%v again", typ), Type: typ})
	}
	return storagetest.NewRandomTable(rows, append(fields,
		batch.Field{Name: "text", Type: batch.Uint8, Shape: []int{-1}},
		batch.Field{Name: "pair", Type: batch.Int16, Shape: []int{2}},
		batch.Field{Name: "bytes", Type: batch.Uint8, Shape: []int{2, 2}},
		batch.Field{Name: "vector", Type: batch.Float32, Shape: []int{16}},
		batch.Field{Name: "large", Type: batch.Float64, Shape: []int{9}},
	)...)
}

// writePackedAndPlain writes want twice, in the packed row-major layout and as ordinary Arrow shards, and returns
// both directories. If nulls is true, about a fifth of the values in every third column are null.
func writePackedAndPlain(t *testing.T, want storagetest.Table, nulls bool) (packed, plain string) {
	null := make([][]bool, len(want.Fields))
	for i := range null {
		if nulls && i%3 == 0 {
			null[i] = make([]bool, want.Rows)
			for k := range null[i] {
				null[i][k] = rand.IntN(5) == 0
			}
		}
	}
	cfg := mapped.WriterConfig{RowsPerShard: 130, RowsPerBatch: 50}
	plain = writeShards(t, cfg, null, want.AllRows())
	cfg.Pack = true
	return writeShards(t, cfg, null, want.AllRows()), plain
}

// writeShards writes columns to a new directory. With cfg.Pack, it stores small columns together in row-major order,
// as the cache does. null[c][r] indicates whether row r of column c is null.
func writeShards(tb testing.TB, cfg mapped.WriterConfig, null [][]bool, columns []batch.Column) (dir string) {
	tb.Helper()
	dir = slashpath.Join(tb.TempDir(), "shards")
	w, err := mapped.Create(dir, cfg)
	if err != nil {
		tb.Fatal(err)
	}
	defer w.Abort()
	var masks []ipcfile.Null
	for _, rows := range null {
		masks = append(masks, ipcfile.Null{Rows: rows})
	}
	if err := errors.Join(w.Write(columns, masks), w.Close()); err != nil {
		tb.Fatal(err)
	}
	return dir
}

// randomSamples returns a list of random row indexes, followed by a run of consecutive indexes.
func randomSamples(rows int) (samples []int) {
	for range rand.IntN(100) {
		samples = append(samples, rand.IntN(rows))
	}
	for i := range rand.IntN(40) {
		samples = append(samples, rows/2+i)
	}
	return samples
}

// Shards in the packed row-major layout have the same schema, nulls and values as ordinary Arrow shards.
func TestPackedShardsMatchPlainShards(t *testing.T) {
	want := newMixedTypeTable(500)
	for _, nulls := range []bool{false, true} {
		packed, plain := writePackedAndPlain(t, want, nulls)
		for _, columns := range [][]string{nil, {"int16", "float64"}, {"vector", "text", "int8", "int64 again", "large"}, {"bytes"}, {"pair", "uint64"}, {"large"}} {
			opts := storage.Options{Columns: columns, Nulls: true}
			a, b := storagetest.MustOpen(t, packed, opts), storagetest.MustOpen(t, plain, opts)
			if !slices.EqualFunc(a.Columns(), b.Columns(), func(a, b storage.Column) bool { return a.Field.Equal(b.Field) && a.Kind == b.Kind }) {
				t.Fatalf("packed shards have the columns %v, want %v", a.Columns(), b.Columns())
			}
			if !slices.Equal(a.Nulls(), b.Nulls()) {
				t.Errorf("packed shards have %v nulls, want %v", a.Nulls(), b.Nulls())
			}
			for range 20 {
				checkSameRows(t, a, b, randomSamples(want.Rows))
			}
		}
		if nulls { // Verify is checked only for shards without nulls
			continue
		}
		if v, err := verify.Dataset(packed, storage.Options{}, nil, func(p verify.Problem) { t.Error(p) }); err != nil || v.Rows != want.Rows {
			t.Errorf("Verify found %+v, %v", v, err)
		}
	}
}

// checkSameRows reads the given samples from tables a and b, and checks that all columns are equal.
func checkSameRows(t *testing.T, a, b *storage.Table, samples []int) {
	t.Helper()
	x, errA := a.Read(t.Context(), batch.Step{Samples: samples})
	y, errB := b.Read(t.Context(), batch.Step{Samples: samples})
	if err := errors.Join(errA, errB); err != nil {
		t.Fatal(err)
	}
	defer x.Release()
	defer y.Release()
	for _, f := range b.Fields() {
		if got, want := x.Column(f.Name), y.Column(f.Name); !bytes.Equal(got.Data, want.Data) || !slices.Equal(got.Offsets, want.Offsets) {
			t.Fatalf("column %v of samples %v differs", f, samples)
		}
	}
}

// Shards in the packed row-major layout report the same errors for null values as ordinary Arrow shards, and apply
// Options.Fill in the same way.
func TestPackedShardsHandleNullsLikePlainShards(t *testing.T) {
	packed, plain := writePackedAndPlain(t, newMixedTypeTable(500), true)
	for _, column := range []string{"int16 again", "pair", "text"} { // the columns at indexes 3, 21 and 24 contain nulls
		opts := storage.Options{Columns: []string{column}}
		openError := func(dir string) error {
			table, err := storage.Open(dir, opts)
			if err != nil {
				return err
			}
			return table.Close()
		}
		errA, errB := openError(packed), openError(plain)
		if (errA == nil) != (errB == nil) || errA != nil && strings.ReplaceAll(errA.Error(), packed, plain) != errB.Error() {
			t.Errorf("column %s: packed shards give the error %v, want %v", column, errA, errB)
		}
	}
	opts := storage.Options{Columns: []string{"int16 again", "vector"}, Fill: map[string]float64{"int16 again": -7, "vector": 2.5}}
	checkSameRows(t, storagetest.MustOpen(t, packed, opts), storagetest.MustOpen(t, plain, opts), randomSamples(500))
}

func TestMatricesOptionConcatenatesColumns(t *testing.T) {
	want := newMixedTypeTable(500)
	packed, plain := writePackedAndPlain(t, want, true)
	numbers := []string{"int8", "float16", "uint64", "pair", "float64 again", "float32", "vector", "bytes", "large"}
	for _, dir := range []string{packed, plain} {
		all := storagetest.MustOpen(t, dir, storage.Options{Nulls: true})
		table := storagetest.MustOpen(t, dir, storage.Options{Nulls: true, Columns: []string{"x", "text", "same", "int16"}, Matrices: map[string][]string{"x": numbers, "same": {"uint32 again", "uint32"}}})
		samples := randomSamples(want.Rows)
		a, err := all.Read(t.Context(), batch.Step{Samples: samples})
		if err != nil {
			t.Fatal(err)
		}
		b, err := table.Read(t.Context(), batch.Step{Samples: samples})
		if err != nil {
			t.Fatal(err)
		}
		x, same := b.Column("x"), b.Column("same")
		if x.Type != batch.Float32 || !slices.Equal(x.Shape, []int{36}) || same.Type != batch.Uint32 {
			t.Fatalf("the columns are %v", table.Fields())
		}
		got := batch.View[float32](x)
		for row := range samples {
			var want []float32
			for _, name := range numbers {
				want = append(want, toFloat32s(a.Column(name).Row(row))...)
			}
			if !slices.EqualFunc(got[36*row:36*row+36], want, func(a, b float32) bool { return a == b || a != a && b != b }) {
				t.Fatalf("sample %d is %v, want %v", samples[row], got[36*row:36*row+36], want)
			}
			if !bytes.Equal(same.Row(row).Data, slices.Concat(a.Column("uint32 again").Row(row).Data, a.Column("uint32").Row(row).Data)) {
				t.Fatalf("sample %d differs in column same", samples[row])
			}
		}
		for _, name := range []string{"text", "int16"} {
			if !bytes.Equal(a.Column(name).Data, b.Column(name).Data) {
				t.Errorf("column %s differs", name)
			}
		}
		a.Release()
		b.Release()
	}
}

// toFloat32s converts the values in c to float32.
func toFloat32s(c batch.Column) (values []float32) {
	if c.Type != batch.Float16 {
		return batch.Append(values, c)
	}
	for _, bits := range batch.View[uint16](c) {
		values = append(values, float16.Float32(bits))
	}
	return values
}

// A matrix in Options.Matrices contains the listed columns, or all remaining columns if its list is nil. Open
// rejects conflicting or invalid selections.
func TestMatrixColumnSelection(t *testing.T) {
	dir := storagetest.NewRandomTable(9, batch.Field{Name: "a", Type: batch.Int32}, batch.Field{Name: "label", Type: batch.Int32}, batch.Field{Name: "b", Type: batch.Int32}).Write(t, 5, 0)
	for _, c := range []struct {
		columns  []string
		matrices map[string][]string
		want     string
	}{
		{nil, map[string][]string{"x": {"b", "a"}}, "[label int32 x int32[2]]"},
		{nil, map[string][]string{"x": nil}, "[x int32[3]]"},
		{[]string{"x", "label"}, map[string][]string{"x": nil}, "[x int32[2] label int32]"},
		{[]string{"x"}, map[string][]string{"x": {"a"}}, "[x int32[1]]"},
	} {
		if got := fmt.Sprint(storagetest.MustOpen(t, dir, storage.Options{Columns: c.columns, Matrices: c.matrices}).Fields()); got != c.want {
			t.Errorf("columns %v and matrices %v are %s, want %s", c.columns, c.matrices, got, c.want)
		}
	}
	for _, c := range []struct {
		columns  []string
		matrices map[string][]string
		want     string
	}{
		{nil, map[string][]string{"a": {"b"}}, `batches would have 2 columns named "a"`},
		{nil, map[string][]string{"x": nil, "y": nil}, `matrix "y" has no columns, because`},
		{nil, map[string][]string{"x": {"c"}}, `the file has no column "c"`},
		{[]string{"a", "x"}, map[string][]string{"x": {"a"}}, `column "a" is selected more than once`},
	} {
		if _, err := storage.Open(dir, storage.Options{Columns: c.columns, Matrices: c.matrices}); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("columns %v and matrices %v: %v, want an error with %s", c.columns, c.matrices, err, c.want)
		}
	}
	dir = storagetest.NewRaggedTable(5).Write(t, 0, 0)
	if _, err := storage.Open(dir, storage.Options{Matrices: map[string][]string{"x": nil}}); err == nil || !strings.Contains(err.Error(), `"x" cannot include variable-length column tokens int32[-1]`) {
		t.Errorf("a matrix of lists: %v", err)
	}
}

// BenchmarkTable reads a table of 40 scalar columns in random order. It reports the speed relative to a plain loop
// that copies rows from an in-memory matrix.
func BenchmarkTable(b *testing.B) {
	const rows, numbers, size = 500_000, 40, 2048
	var fields []batch.Field
	for i := range numbers {
		typ := batch.Float32
		if i == 0 || i > 13 { // as in the Criteo click logs
			typ = batch.Int32
		}
		fields = append(fields, batch.Field{Name: fmt.Sprint(i), Type: typ})
	}
	columns := storagetest.NewRandomTable(rows, fields...).AllRows()
	all, err := mmap.Anonymous(4 * rows * numbers) // uses huge pages, as NumPy does
	if err != nil {
		b.Fatal(err)
	}
	defer mmap.Free(all)
	for i, c := range columns {
		for row := range rows {
			copy(all[4*(row*numbers+i):], c.Data[4*row:4*row+4])
		}
	}
	dirs := map[bool]string{}
	for _, pack := range []bool{false, true} {
		dirs[pack] = writeShards(b, mapped.WriterConfig{Pack: pack}, nil, columns)
	}
	order := rand.New(rand.NewPCG(1, 2)).Perm(rows)
	out := make([]byte, size*numbers*4)
	take := func(samples []int) {
		for i, sample := range samples {
			copy(out[4*numbers*i:4*numbers*(i+1)], all[4*numbers*sample:])
		}
	}
	var floats, ints []string
	for _, f := range fields {
		if f.Type == batch.Float32 {
			floats = append(floats, f.Name)
		} else {
			ints = append(ints, f.Name)
		}
	}
	for _, c := range []struct {
		name     string
		pack     bool
		matrices map[string][]string
	}{
		{"packed", true, nil},
		{"packed-matrix", true, map[string][]string{"x": nil}},
		{"packed-matrices", true, map[string][]string{"x": floats, "y": ints}},
		{"columns", false, nil},
		{"columns-matrix", false, map[string][]string{"x": nil}},
	} {
		b.Run(c.name, func(b *testing.B) {
			table := storagetest.MustOpen(b, dirs[c.pack], storage.Options{Matrices: c.matrices, Alloc: &countingAllocator{}})
			read := func(samples []int) {
				rows, err := table.Read(b.Context(), batch.Step{Samples: samples})
				if err != nil {
					b.Fatal(err)
				}
				rows.Release()
			}
			// Alternate between the baseline and the table, so that background load affects both equally.
			var ratios []float64
			for i := 0; b.Loop(); i++ {
				var times [2]time.Duration
				for k, f := range []func([]int){take, read} {
					first := (2*i + k) % (rows / size) * size
					start := time.Now()
					f(order[first : first+size])
					times[k] = time.Since(start)
				}
				ratios = append(ratios, float64(times[0])/float64(times[1]))
			}
			slices.Sort(ratios)
			b.ReportMetric(ratios[len(ratios)/2], "of-take")
		})
	}
}
