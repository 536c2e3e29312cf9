package compat

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
)

// ownDocuments is a custom data source for pipeline.Own that generates token sequences. The field first is the lowest
// token ID.
type ownDocuments struct {
	rows, first int
	patches     bool // whether to add a column with 0 to 2 values per document
}

func (d ownDocuments) Len() int { return d.rows }

func (d ownDocuments) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	return batch.From(step, d.columns(step.Samples)...)
}

func (d ownDocuments) columns(rows []int) []batch.Column {
	var documents, patches [][]int32
	for _, row := range rows {
		tokens := make([]int32, 2+row*row%19)
		for i := range tokens {
			tokens[i] = int32(d.first + 20*row + i)
		}
		documents = append(documents, tokens)
		patches = append(patches, tokens[:row%3])
	}
	columns := []batch.Column{batch.Ragged("input_ids", documents)}
	if d.patches {
		columns = append(columns, batch.Ragged("patches", patches))
	}
	return columns
}

func customSourceCases(t *testing.T) []runCase {
	own := pipeline.Own("own", ownDocuments{rows: 90, first: 50_000})
	books := writeTokenDataset(t, "books", 90, 8, 30_000)
	mix := func(weight float64) pipeline.Dataset {
		return pipeline.MixNamed([]pipeline.Source{{Name: "a", Data: own, Weight: weight}, {Name: "b", Data: books, Weight: 1}}, 80)
	}
	illustrated := ownDocuments{rows: 120, first: 60_000, patches: true}
	illustrate := func(_ context.Context, rows pipeline.Rows) ([]batch.Column, error) {
		var ids []int
		for _, id := range batch.Append[int32](nil, rows.Column("id")) {
			ids = append(ids, int(id))
		}
		return illustrated.columns(ids), nil
	}
	web := writeTexts(t, "web", 4, 60, 9)
	stream := func(lanes int) pipeline.Dataset {
		return pipeline.Stream(web, pipeline.Streaming{Transform: illustrate, Lanes: lanes, Window: 20})
	}
	keeping := func(length int) pipeline.Packing {
		return pipeline.Packing{Length: length, Keep: pipeline.Keep("patches"), TooLong: "drop"}
	}
	steps := func(data pipeline.Dataset) stage { return stage{data: data, global: 8, accumulation: 2, batches: 6} }
	return []runCase{
		{"own", []stage{steps(own)}},
		{"own, streaming", []stage{{data: own, order: "streaming", global: 8, accumulation: 1, batches: 3}}},
		{"own, packed", []stage{steps(own.Pack(pipeline.Packing{Length: 16}))}},
		{"own beside files, other weights", []stage{steps(mix(3)), steps(mix(0.5)).corrected()}},
		{"own, kept", []stage{steps(pipeline.Own("own", illustrated).Pack(keeping(16)))}},
		{"stream, kept", []stage{steps(stream(2).Pack(keeping(16)))}},
		{"stream, kept, other packed length", []stage{steps(stream(2).Pack(keeping(16))), steps(stream(2).Pack(keeping(32)))}},
		{"stream, other lanes", []stage{steps(stream(2)), steps(stream(4))}},
	}
}

// Resuming from cursors that an earlier release saved yields the same rows as in that release. The cases cover custom
// data sources, Packing.Keep, and streams whose lane count changes.
func TestCustomSourcesResumeFromOldState(t *testing.T) {
	forReleasesSince(t, fifth, func(t *testing.T, r release) { checkResumedRunsMatchFixture(t, r, "own", customSourceCases(t)) })
}

// damagedDocuments is a custom data source that returns a SampleError for every 20th row.
type damagedDocuments struct{ ownDocuments }

func (d damagedDocuments) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	if i := slices.IndexFunc(step.Samples, func(row int) bool { return row%20 == 0 }); i >= 0 {
		return nil, &batch.SampleError{Sample: step.Samples[i], Err: errors.New("damaged")}
	}
	return d.ownDocuments.Read(ctx, step)
}

func customSourceSubsetCases(t *testing.T) []runCase {
	own := pipeline.Own("own", ownDocuments{rows: 600, first: 50_000})
	var unsorted []int // contains duplicates
	for i := range 120 {
		unsorted = append(unsorted, i*i%199)
	}
	selected := own.Select(unsorted)
	split, _ := own.Split(0.6, 3, nil)
	joined, _ := pipeline.Concat(writeTokenDataset(t, "books", 90, 8, 30_000), own).Split(0.3, 3, nil)
	damaged, _ := pipeline.Own("own", damagedDocuments{ownDocuments{rows: 200}}).Split(0.6, 3, nil)
	packing := pipeline.Packing{Length: 16}
	steps := func(data pipeline.Dataset) []stage {
		return []stage{{data: data, global: 8, accumulation: 1, batches: 3, skipBad: 10}}
	}
	buckets := func(data pipeline.Dataset) []stage {
		return []stage{{data: data.Bucket(40, ""), global: 4, accumulation: 1, batches: 3, skipBad: 10, buckets: true}}
	}
	return []runCase{
		{"split, packed", steps(split.Pack(packing))},
		{"selected, packed by concat", steps(selected.Pack(pipeline.Packing{Length: 16, Strategy: "concat"}))},
		{"split with files, packed", steps(joined.Pack(packing))},
		{"split with bad rows, packed", steps(damaged.Pack(packing))},
		{"selected, in buckets", buckets(selected)},
		{"split with bad rows, in buckets", buckets(damaged)},
	}
}

// Packing or bucketing a subset of a custom data source yields the same batches as in earlier releases, including the
// releases that also measured the lengths of unselected rows.
func TestCustomSourceSubsetsResumeFromOldState(t *testing.T) {
	forReleasesSince(t, fifth, func(t *testing.T, r release) {
		checkResumedRunsMatchFixture(t, r, "own-selected", customSourceSubsetCases(t))
	})
}
