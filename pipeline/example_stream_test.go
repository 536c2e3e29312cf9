package pipeline_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
)

// This example filters, tokenizes and packs text while reading it. After the last row, the stream restarts from the
// beginning.
func ExampleStream() {
	dir, err := os.MkdirTemp("", "stream")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	lines := `{"text": "a rose is a rose"}
{"text": "spam"}
{"text": "so it goes"}
{"text": "call me maybe not"}
{"text": "to be or never"}
`
	if err := os.WriteFile(filepath.Join(dir, "0.jsonl"), []byte(lines), 0o666); err != nil {
		log.Fatal(err)
	}

	tokenize := func(_ context.Context, rows pipeline.Rows) ([]batch.Column, error) {
		var documents [][]int32
		for i := range rows.Len() {
			var tokens []int32
			for word := range strings.FieldsSeq(rows.Text("text", i)) {
				tokens = append(tokens, int32(len(word))) // use your model's tokenizer
			}
			if len(tokens) > 1 { // filter out one-word documents
				documents = append(documents, tokens)
			}
		}
		return []batch.Column{batch.Ragged("input_ids", documents)}, nil
	}
	packed := pipeline.Stream(dir, pipeline.Streaming{Transform: tokenize}).Pack(pipeline.Packing{Length: 8})

	ctx := context.Background()
	data, err := packed.Open(ctx, pipeline.Config{BatchSize: 1, Order: "sequential"}) // the default order shuffles
	if err != nil {
		log.Fatal(err)
	}
	defer data.Close()
	for b, err := range data.Epoch(ctx, 0, 0) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(batch.View[int64](b.Column("input_ids")), batch.View[int64](b.Column("position_ids")))
		if b.Index == 2 { // without Streaming.Length, the epoch never ends
			break
		}
	}
	// Output:
	// [1 4 2 1 4 2 2 4] [0 1 2 3 4 0 1 2]
	// [2 2 2 5 4 2 5 3] [0 1 2 3 0 1 2 3]
	// [1 4 2 1 4 2 2 4] [0 1 2 3 4 0 1 2]
}
