package engine_test

import (
	"fmt"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/sampler"
)

// documentLength returns the number of tokens, from 1 to 23, in the test document with the given ID.
func documentLength(document int) int { return 1 + document*document*7%23 }

// datasetModel pairs a dataset with the IDs of the documents that it is expected to yield.
type datasetModel struct {
	engine.Dataset
	name      string
	documents []int
	resampled bool // whether an epoch may repeat or omit documents
}

// writeDocuments writes a dataset of n documents whose IDs start at first. Document d contains the tokens 100*d,
// 100*d+1, and so on.
func writeDocuments(t *testing.T, first, n int) datasetModel {
	m, rows := datasetModel{name: fmt.Sprint(n)}, make([][]int32, n)
	for i := range rows {
		m.documents = append(m.documents, first+i)
		for k := range documentLength(first + i) {
			rows[i] = append(rows[i], int32(100*(first+i)+k))
		}
	}
	m.Dataset = engine.Files(writeShards(t, batch.Ragged("input_ids", rows)), storage.Options{})
	return m
}

func openDataset(t testing.TB, d engine.Dataset, cfg engine.Config) *engine.Pipeline {
	t.Helper()
	if cfg.Warn == nil {
		cfg.Warn = func(string) {}
	}
	p, err := d.Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}

// readTokenRows resumes d from a cursor on all ranks, and returns the sorted rows of each remaining step in the
// epoch. Each row is its source index followed by its tokens, without padding.
func readTokenRows(t *testing.T, d engine.Dataset, cfg engine.Config, from sampler.Cursor) (steps [][][]int) {
	t.Helper()
	for cfg.Rank = range max(1, cfg.World) {
		p := openDataset(t, d, cfg)
		epoch, skip, err := p.Resume(from)
		if err != nil {
			t.Fatal(err)
		}
		if cfg.Rank == 0 {
			steps = make([][][]int, p.Steps()-skip)
		} else if len(steps) != p.Steps()-skip {
			t.Fatalf("rank %d has %d steps left, and rank 0 %d", cfg.Rank, p.Steps()-skip, len(steps))
		}
		for b, err := range p.Epoch(t.Context(), epoch, skip) {
			if err != nil {
				t.Fatal(err)
			}
			for k := range b.Rows() {
				row := []int{0}
				if b.Sources != nil {
					row[0] = b.Sources[k]
				}
				tokens := slices.DeleteFunc(batch.Append[int](nil, b.Column("input_ids").Row(k)), func(token int) bool { return token == 0 })
				steps[b.Index-skip] = append(steps[b.Index-skip], append(row, tokens...))
			}
			slices.SortFunc(steps[b.Index-skip], slices.Compare)
		}
		p.Close()
	}
	return steps
}

// randomComposition combines the datasets in files with random Select, Weighted, Mix and Concat operations, nested to
// the given depth.
func randomComposition(random *rand.Rand, files []datasetModel, depth int) datasetModel {
	if depth == 0 {
		return files[random.IntN(len(files))]
	}
	a, b := randomComposition(random, files, depth-1), randomComposition(random, files, random.IntN(depth))
	both, op := slices.Concat(a.documents, b.documents), random.IntN(7)
	switch op {
	case 0, 1:
		rows := random.Perm(len(a.documents))[:len(a.documents)/2+1]
		if op == 0 {
			slices.Sort(rows)
		}
		if a.resampled { // select every row, because the model's length must equal len(documents)
			return datasetModel{a.Select(random.Perm(len(a.documents))), a.name + ".select", a.documents, true}
		}
		m := datasetModel{Dataset: a.Select(rows), name: a.name + ".select"}
		for _, row := range rows {
			m.documents = append(m.documents, a.documents[row])
		}
		return m
	case 2:
		return datasetModel{a.Weighted(slices.Repeat([]float64{1}, len(a.documents)), 0), a.name + ".weighted", a.documents, true}
	case 3:
		return datasetModel{engine.Mix([]engine.Dataset{a.Dataset, b.Dataset}, []float64{random.Float64(), 1}, 0), "mix(" + a.name + ", " + b.name + ")", both, true}
	}
	return datasetModel{engine.Concat(a.Dataset, b.Dataset), "concat(" + a.name + ", " + b.name + ")", both, a.resampled || b.resampled}
}

func TestRandomlyComposedDatasetsYieldExpectedTokens(t *testing.T) {
	random, cache := rand.New(rand.NewPCG(2, 8)), t.TempDir()
	files := []datasetModel{writeDocuments(t, 1, 37), writeDocuments(t, 100, 18), writeDocuments(t, 200, 25)}
	for round := range long.PickNightly(t, 48, 12) {
		if testing.Short() && round == 12 {
			break
		}
		group := []func(engine.Dataset) engine.Dataset{
			func(d engine.Dataset) engine.Dataset { return d },
			func(d engine.Dataset) engine.Dataset { return d.Pack(engine.Packing{Length: 16}) },
			func(d engine.Dataset) engine.Dataset {
				return d.Pack(engine.Packing{Length: 9, Strategy: "concat"})
			},
			func(d engine.Dataset) engine.Dataset { return d.Bucket(30, "") },
		}[round%4]
		m, share := randomComposition(random, files, random.IntN(3)), 0.0
		switch m.Dataset = group(m.Dataset); round % 3 {
		case 1:
			seed := random.Uint64()
			if mayRepeat := m.resampled || len(slices.Compact(slices.Sorted(slices.Values(m.documents)))) < len(m.documents); !mayRepeat {
				m.Dataset = engine.Concat(m.Split(0.4, seed, nil))
			}
		case 2:
			share, m.resampled, m.documents = float64(1+random.IntN(9))/10, true, slices.Concat(m.documents, files[1].documents)
			m.Dataset = engine.Mix([]engine.Dataset{m.Dataset, group(files[1].Dataset)}, []float64{1 - share, share}, 500)
		}
		cfg := engine.Config{GlobalBatch: 3 + random.IntN(5), Seed: random.Uint64(), Order: []string{"shuffled", "streaming", "interleaved", "sequential", "streaming"}[random.IntN(5)]}
		cfg.Cache = cache
		t.Run(fmt.Sprint(round, " ", m.name, " ", cfg.Order), func(t *testing.T) {
			p, epoch := openDataset(t, m.Dataset, cfg), round%5
			if m.resampled { // a fixed draw that omits rows has no later epochs
				epoch = 0
			}
			whole := readTokenRows(t, m.Dataset, cfg, p.Cursor(batch.Step{Epoch: epoch, Index: -1}))
			done := round % len(whole)
			cfg.World = 3
			if rest := readTokenRows(t, m.Dataset, cfg, p.Cursor(batch.Step{Epoch: epoch, Index: done - 1})); !reflect.DeepEqual(rest, whole[done:]) {
				t.Errorf("rows after resuming on 3 ranks = %v, want %v", rest, whole[done:])
			}
			left := map[int]int{}
			for _, d := range m.documents {
				for k := range documentLength(d) {
					left[100*d+k]++
				}
			}
			var rows, tokens [2]float64
			for _, step := range whole {
				for _, row := range step {
					rows[row[0]]++
					for _, token := range row[1:] {
						if _, ok := left[token]; !ok {
							t.Fatalf("token %d isn't in the data set", token)
						}
						left[token]--
						tokens[row[0]]++
					}
				}
				if share > 0 && round%4 == 0 && math.Abs(rows[1]-share*(rows[0]+rows[1])) > 2 {
					t.Fatalf("the rows of the sources are %v, want a share of %v", rows, share)
				}
			}
			if got := tokens[1] / (tokens[0] + tokens[1]); share > 0 && (round%4 == 1 || round%4 == 2) && math.Abs(got-share) > 0.015 {
				t.Errorf("the share of tokens is %v, want %v", got, share)
			}
			for token, n := range left {
				if n != 0 && !m.resampled {
					t.Fatalf("token %d: expected count minus delivered count = %d, want 0", token, n)
				}
			}
		})
	}
}

func TestFlattenedPackingAssignsSequenceIndices(t *testing.T) {
	data := engine.Files(writeShards(t, batch.Ragged("input_ids", [][]int32{{1, 2}, {3, 4, 5}, {6}})), storage.Options{})
	packing := engine.Packing{Length: 4, Strategy: "concat", Flatten: true}
	b, err := openDataset(t, data.Pack(packing), engine.Config{BatchSize: 2}).Read(t.Context(), batch.Step{Samples: []int{0, 1}})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	got := batch.View[int32](b.Column("seq_idx"))
	if want := []int32{0, 0, 1, 1, 2, 3, 4, 4}; !slices.Equal(got, want) {
		t.Errorf("seq_idx is %v, want %v", got, want)
	}
}

func TestCorruptCachedPackingPlanIsRebuilt(t *testing.T) {
	d, cfg := writeDocuments(t, 1, 30).Pack(engine.Packing{Length: 32}), engine.Config{BatchSize: 2}
	cfg.Cache = t.TempDir()
	want := readTokenRows(t, d, cfg, sampler.Cursor{})
	files, _ := filepath.Glob(filepath.Join(cfg.Cache, "groups-*", "[aw]*"))
	if len(files) != 4 {
		t.Fatalf("the plan of 3 shards has the files %q", files)
	}
	stride := 7
	if long.ShortOnWindows() {
		stride = 97
	}
	for _, name := range files[:2] {
		good, _ := os.ReadFile(name)
		for at := 0; at < len(good); at += stride {
			flipped := slices.Clone(good)
			flipped[at] ^= 1
			for _, bad := range [][]byte{flipped, good[:at]} {
				if err := os.WriteFile(name, bad, 0o666); err != nil {
					t.Fatal(err)
				}
				if got := readTokenRows(t, d, cfg, sampler.Cursor{}); !reflect.DeepEqual(got, want) {
					t.Fatalf("the rows changed after corrupting byte %d of %s", at, name)
				}
			}
		}
	}
	if cfg.Cache = files[0]; !reflect.DeepEqual(readTokenRows(t, d, cfg, sampler.Cursor{}), want) {
		t.Error("the rows changed with an unwritable cache")
	}
}

// The rows and cursors of plain, mixed and bucketed datasets must match the recorded checksums, because saved
// checkpoints depend on them. To change the rows, introduce a new name for the sampling order or packing strategy.
func TestComposedDatasetsMatchGoldenChecksums(t *testing.T) {
	a, b := writeDocuments(t, 1, 57), writeDocuments(t, 100, 38)
	some, _ := a.Split(0.8, 3, nil)
	mixed := engine.Mix([]engine.Dataset{some.Pack(engine.Packing{Length: 16}), b.Pack(engine.Packing{Length: 16, Strategy: "concat"})}, []float64{0.7, 0.3}, 0)
	var got []string
	for _, order := range []string{"shuffled", "streaming"} {
		for _, d := range []engine.Dataset{a.Dataset, mixed, b.Bucket(40, "")} {
			cfg := engine.Config{BatchSize: 4, Order: order, Seed: 5, Options: storage.Options{Cache: t.TempDir()}}
			c := openDataset(t, d, cfg).Cursor(batch.Step{Epoch: 2})
			name, _, _ := strings.Cut(fingerprint.Trim(c.Order), "; the sources")
			got = append(got, fmt.Sprintf("%08x", crc32.ChecksumIEEE(fmt.Append(nil, name, readTokenRows(t, d, cfg, c)))))
		}
	}
	if want := "fddeaa9c 2fe2d0be a62c955e 2245ae28 4586b28b a62c955e"; strings.Join(got, " ") != want {
		t.Errorf("the checksums are %v, want %s", got, want)
	}
}
