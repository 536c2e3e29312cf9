package shards_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// This example writes a table, and reads it back in batches of 4 rows.
func Example() {
	temp, err := os.MkdirTemp("", "")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer os.RemoveAll(temp)
	dir := filepath.Join(temp, "squares")
	if err := writeSquares(dir); err != nil {
		fmt.Println(err)
		return
	}

	table, err := shards.Open(dir, shards.Options{Columns: []string{"square"}})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer table.Close()
	order := sampler.Distributed{Order: sampler.Sequential(table.Len()), Global: 4}
	batches := loader.New(order.Batches(), table.Read, loader.Config{})
	for b, err := range batches.Epoch(context.Background(), 0, 0) {
		if err != nil {
			fmt.Println(err)
			return
		}
		fmt.Println(b.Samples, batch.View[float32](b.Column("square")))
	}
	// Output:
	// [0 1 2 3] [0 1 4 9]
	// [4 5 6 7] [16 25 36 49]
	// [8 9] [64 81]
}

// writeSquares writes a table of the numbers 0 to 9 and their squares to dir.
func writeSquares(dir string) error {
	w, err := shards.Create(dir, shards.WriterConfig{})
	if err != nil {
		return err
	}
	defer w.Abort() // does nothing after Close
	for i := range 10 {
		number, square := []uint8{uint8(i)}, []float32{float32(i * i)}
		if err := w.Write(batch.Values("number", number), batch.Values("square", square)); err != nil {
			return err
		}
	}
	return w.Close()
}

// This example writes images, labels and variable-length captions.
func ExampleWriter_Write() {
	temp, err := os.MkdirTemp("", "")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer os.RemoveAll(temp)
	dir := filepath.Join(temp, "images")
	w, err := shards.Create(dir, shards.WriterConfig{})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer w.Abort()
	err = w.Write(
		batch.Values("image", make([]uint8, 2*28*28), 28, 28),
		batch.Values("label", []int64{7, 2}),
		batch.Ragged("caption", [][]uint8{[]uint8("seven"), []uint8("two")}),
	)
	if err != nil {
		fmt.Println(err)
		return
	}
	if err := w.Close(); err != nil {
		fmt.Println(err)
		return
	}

	table, err := shards.Open(dir, shards.Options{})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer table.Close()
	fmt.Println(table.Len(), "rows of", table.Fields())
	// Output: 2 rows of [image uint8[28 28] label int64 caption uint8[-1]]
}

// This example combines several numeric columns into one feature matrix, which is the usual input of a tabular model.
func ExampleOptions_matrices() {
	temp, err := os.MkdirTemp("", "")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer os.RemoveAll(temp)
	dir := filepath.Join(temp, "houses")
	w, err := shards.Create(dir, shards.WriterConfig{})
	if err != nil {
		fmt.Println(err)
		return
	}
	err = errors.Join(w.Write(
		batch.Values("rooms", []int32{3, 5}),
		batch.Values("area", []float64{70.5, 120}),
		batch.Values("price", []float32{200, 350}),
		batch.Values("age", []int32{40, 2}),
	), w.Close())
	if err != nil {
		fmt.Println(err)
		return
	}

	table, err := shards.Open(dir, shards.Options{
		Matrices: map[string][]string{"x": {"rooms", "area", "age"}},
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer table.Close()
	b, err := table.Read(context.Background(), batch.Step{Samples: []int{0, 1}})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer b.Release()
	fmt.Println(table.Fields())
	fmt.Println(batch.View[float32](b.Column("x")))
	// Output:
	// [price float32 x float32[3]]
	// [3 70.5 40 5 120 2]
}

// This example lists the columns of a dataset that was saved by the Hugging Face datasets library.
func ExampleTable_Columns() {
	table, err := shards.Open("../internal/storage/testdata/huggingface/images", shards.Options{})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer table.Close()
	for _, c := range table.Columns() {
		fmt.Println(c.Name, c.Kind, c.Classes)
	}
	// Output:
	// image image []
	// label number [cat dog owl]
}
