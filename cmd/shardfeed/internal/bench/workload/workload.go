// Package workload generates the data for shardfeed's own benchmarks. [All] lists the workloads,
// and [Workload.Make] writes one. To measure your own data, use bench.Measure instead.
//
// A sample depends only on the seed and its index. So benchmarks can check every byte
// that a loader returns.
package workload

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/images"
)

// Workload describes a synthetic dataset.
type Workload struct {
	Name, About string
	Fields      []batch.Field
	Rows        int // number of samples
	Batch       int // batch size per rank
	Shards      int // number of files; 0 means files of about 128 MiB each
	// Decoder decodes the images. It is nil if the samples have none.
	Decoder *images.Decoder

	// newGenerator returns a function that appends the columns of the sample at index to row. That function is not
	// safe for concurrent use. Only the last column may vary in length. If it does, meanRowSize is the average size
	// of a sample in bytes.
	newGenerator func(seed uint64) func(index int, row []byte) []byte
	meanRowSize  int
}

// All returns the workloads.
func All() []Workload {
	return []Workload{
		{
			Name: "image", About: "3×224×224 uint8 and a label", Rows: 2048, Batch: 64,
			Fields:       []batch.Field{{Name: "image", Type: batch.Uint8, Shape: []int{3, 224, 224}}, {Name: "label", Type: batch.Int32}},
			newGenerator: pixelGenerator(3*224*224, func(row []byte, class uint32) []byte { return binary.NativeEndian.AppendUint32(row, class%1000) }),
		},
		{
			Name: "tokens", About: "2048 int32, Zipf-distributed like words", Rows: 8192, Batch: 32,
			Fields:       []batch.Field{{Name: "tokens", Type: batch.Int32, Shape: []int{maxTokens}}},
			newGenerator: tokenGenerator(func(*rand.Rand) int { return maxTokens }),
		},
		{
			Name: "ragged", About: "16 to 2048 int32, with a median length of 245", Rows: 50_000, Batch: 32,
			Fields:       []batch.Field{{Name: "tokens", Type: batch.Int32, Shape: []int{-1}}},
			newGenerator: tokenGenerator(func(r *rand.Rand) int { return min(max(16, int(math.Exp(5.5+r.NormFloat64()))), maxTokens) }),
			meanRowSize:  4 * 390,
		},
		{
			Name: "mnist", About: "28×28 uint8 and a label", Rows: 60_000, Batch: 128,
			Fields:       []batch.Field{{Name: "image", Type: batch.Uint8, Shape: []int{28, 28}}, {Name: "label", Type: batch.Uint8}},
			newGenerator: pixelGenerator(28*28, func(row []byte, class uint32) []byte { return append(row, byte(class%10)) }),
		},
		{
			Name: "table", About: "a label, 13 float32 and 26 int32 in 40 columns, as in the Criteo click logs", Rows: 500_000, Batch: 2048,
			Fields:       clickFields(),
			newGenerator: clickGenerator,
		},
		{
			Name: "grouped", About: "the same samples as the table workload, grouped into 3 columns", Rows: 500_000, Batch: 2048,
			Fields: []batch.Field{
				{Name: "label", Type: batch.Int32},
				{Name: "i", Type: batch.Float32, Shape: []int{len(missingNumbers)}},
				{Name: "c", Type: batch.Int32, Shape: []int{len(missingCategories)}},
			},
			newGenerator: clickGenerator,
		},
		{
			Name: "jpeg", About: "500×375 JPEG files of about 110 KB, center-cropped to 224×224×3 uint8", Rows: 2048, Batch: 16,
			Fields:       []batch.Field{{Name: "label", Type: batch.Int32}, {Name: "image", Type: batch.Uint8, Shape: []int{-1}}},
			Decoder:      &images.Decoder{Column: "image", Height: 224, Width: 224, Crop: images.Center(256)},
			newGenerator: jpegGenerator,
			meanRowSize:  110_000,
		},
	}
}

// pixelGenerator returns a generator factory for samples that consist of n pixel bytes and a label. The first 8 bytes
// hold the sample index, and the rest are random.
func pixelGenerator(n int, label func(row []byte, class uint32) []byte) func(seed uint64) func(int, []byte) []byte {
	return func(seed uint64) func(int, []byte) []byte {
		var r rand.PCG
		return func(index int, row []byte) []byte {
			r.Seed(seed, uint64(index))
			row = binary.LittleEndian.AppendUint64(row, uint64(index))
			for range n/8 - 1 {
				row = binary.LittleEndian.AppendUint64(row, r.Uint64())
			}
			return label(row, uint32(r.Uint64()>>32))
		}
	}
}

const (
	vocabularySize = 50_000
	maxTokens      = 2048 // maximum number of tokens per sample
)

// tokenGenerator returns a generator factory for token sequences. Token frequencies follow Zipf's law, like words in
// natural text. length chooses the length of each sequence.
func tokenGenerator(length func(*rand.Rand) int) func(seed uint64) func(int, []byte) []byte {
	return func(seed uint64) func(int, []byte) []byte {
		var pcg rand.PCG
		r := rand.New(&pcg)
		words := rand.NewZipf(r, 1.1, 1, vocabularySize-1)
		return func(index int, row []byte) []byte {
			pcg.Seed(seed, uint64(index))
			for range length(r) {
				row = binary.NativeEndian.AppendUint32(row, uint32(words.Uint64()))
			}
			return row
		}
	}
}

// The percentage of missing values in each column, counted in 3,000 rows of Criteo's
// data. A missing number is NaN, and a missing category is -1.
var (
	missingNumbers    = []int{24, 9, 27, 46, 43, 8, 4, 0, 0, 8, 43, 1, 27}
	missingCategories = []int{3, 0, 0, 0, 0, 0, 0, 0, 3, 3, 0, 0, 47, 0, 47, 47, 0, 0, 3, 3, 3, 47, 0, 0, 0, 0}
)

func clickFields() []batch.Field {
	fields := []batch.Field{{Name: "label", Type: batch.Int32}}
	for i := range missingNumbers {
		fields = append(fields, batch.Field{Name: fmt.Sprintf("i%d", i+1), Type: batch.Float32})
	}
	for i := range missingCategories {
		fields = append(fields, batch.Field{Name: fmt.Sprintf("c%d", i+1), Type: batch.Int32})
	}
	return fields
}

// clickGenerator returns a function that generates rows resembling the Criteo click logs.
func clickGenerator(seed uint64) func(int, []byte) []byte {
	var pcg rand.PCG
	r := rand.New(&pcg)
	var categories []*rand.Zipf
	for i := range missingCategories {
		categories = append(categories, rand.NewZipf(r, 1.2, 1, 1<<(1+i%11)))
	}
	return func(index int, row []byte) []byte {
		pcg.Seed(seed, uint64(index))
		clicked := uint32(0)
		if r.IntN(100) < 3 {
			clicked = 1
		}
		row = binary.NativeEndian.AppendUint32(row, clicked)
		for _, missing := range missingNumbers {
			v := float32(math.NaN())
			if r.IntN(100) >= missing {
				v = r.Float32()
			}
			row = binary.NativeEndian.AppendUint32(row, math.Float32bits(v))
		}
		for i, missing := range missingCategories {
			v := int32(-1)
			if r.IntN(100) >= missing {
				v = int32(categories[i].Uint64())
			}
			row = binary.NativeEndian.AppendUint32(row, uint32(v))
		}
		return row
	}
}
