// Sqlite mixes a table of a database with a Parquet file, and pads each batch. It makes both itself.
//
// It is a module of its own, so that shardfeed doesn't depend on the driver. Run it in a clone:
//
//	go -C examples/sqlite run .
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"

	_ "modernc.org/sqlite"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// reviews is the table as a pipeline.Data. Sample i is the row with the id i.
type reviews struct {
	db   *sql.DB
	rows int
}

func (r reviews) Len() int { return r.rows }

func (r reviews) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	n := len(step.Samples)
	texts, liked, tokens := make([]string, n), make([]bool, n), make([][]int, n)
	var bad []error
	for i, id := range step.Samples {
		var list []byte
		row := r.db.QueryRowContext(ctx, "SELECT text, liked, tokens FROM reviews WHERE id = ?", id)
		if err := row.Scan(&texts[i], &liked[i], &list); err != nil {
			return nil, err
		}
		if err := json.Unmarshal(list, &tokens[i]); err != nil {
			bad = append(bad, &batch.SampleError{Sample: id, Err: err})
		}
	}
	if bad != nil {
		return nil, errors.Join(bad...)
	}
	return batch.From(step, batch.Strings("text", texts), batch.Values("liked", liked), batch.Ragged("tokens", tokens))
}

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "reviews")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	db, err := sql.Open("sqlite", filepath.Join(dir, "recent.db"))
	if err != nil {
		return err
	}
	defer db.Close()
	archive := filepath.Join(dir, "archive.parquet")
	if err := makeData(ctx, db, archive); err != nil {
		return err
	}

	recent := reviews{db: db}
	if err := db.QueryRowContext(ctx, "SELECT count(*) FROM reviews").Scan(&recent.rows); err != nil {
		return err
	}
	sources := []pipeline.Dataset{pipeline.Own("recent", recent), pipeline.Files(archive, shards.Options{Cache: filepath.Join(dir, "cache")})}
	cfg := pipeline.Config{BatchSize: 3, Options: shards.Options{Pad: map[string]float64{"tokens": 0}}}
	data, err := pipeline.Mix(sources, []float64{2, 1}, 6).Open(ctx, cfg)
	if err != nil {
		return err
	}
	defer data.Close()
	for b, err := range data.Epoch(ctx, 0, 0) {
		if err != nil {
			return err
		}
		fmt.Println("step", b.Index)
		for i, source := range b.Sources {
			liked := batch.View[uint8](b.Column("liked"))[i] == 1
			fmt.Printf("  source %d: %v %q %v\n", source, batch.View[int64](b.Column("tokens").Row(i)), b.Column("text").Row(i).Data, liked)
		}
	}
	return nil
}
