package compat

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

func writeShards(t *testing.T, dir string) {
	w, err := shards.Create(dir, shards.WriterConfig{
		RowsPerShard: 9,
		RowsPerBatch: 4,
		Kinds:        map[string]string{"text": "string", "even": "bool"},
		Classes:      map[string][]string{"label": {"ash", "elm", "oak"}},
	})
	check(t, err)
	for i := range 23 {
		check(t, w.Write(
			batch.Values("image", []uint8{uint8(i), uint8(i % 3 * 100), uint8(i * i), 255}, 2, 2),
			batch.Values("label", []int64{int64(i % 3)}),
			batch.Values("weight", []float32{float32(i) / 4}),
			batch.Values("even", []uint8{uint8(1 - i%2)}),
			batch.Ragged("tokens", [][]int32{[]int32{int32(i), -1, 70000}[:i%4]}),
			batch.Ragged("text", [][]byte{[]byte(strings.Repeat("é", i%5))}),
		))
	}
	check(t, w.Close())
}

// Shard files that an earlier release wrote pass verification, and yield the same columns, shard sizes and values as
// in that release.
func TestShardsFromOldReleasesAreReadable(t *testing.T) {
	forReleasesSince(t, first, testShardsFromOldReleasesAreReadable)
}

func testShardsFromOldReleasesAreReadable(t *testing.T, r release) {
	dir := r.path("shards")
	if r.isRecording() {
		writeShards(t, dir)
	}
	_, err := shards.Verify(dir, nil, func(p shards.Problem) { t.Error(p) })
	check(t, err)
	table, err := shards.Open(dir, shards.Options{Checksums: true})
	check(t, err)
	defer table.Close()
	got := []string{fmt.Sprint("rows ", table.Rows())}
	for _, c := range table.Columns() {
		got = append(got, fmt.Sprintf("column %s %v %v %s %q", c.Name, c.Type, c.Shape, c.Kind, c.Classes))
	}
	for row := range table.Len() {
		b, err := table.Read(t.Context(), batch.Step{Samples: []int{row}})
		check(t, err)
		line := fmt.Sprint("row ", row)
		for _, c := range table.Columns() {
			line += fmt.Sprintf(" %s=%x", c.Name, b.Column(c.Name).Data)
		}
		b.Release()
		got = append(got, line)
	}
	r.checkFixture(t, "shards.txt", got)
}
