package batch_test

import (
	"context"
	"fmt"
	"iter"
	"log"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
)

// This example builds a Plan manually and iterates over one epoch. Most programs get their Plan from
// sampler.Distributed.Batches instead.
func ExamplePlan() {
	p := batch.Plan{
		Size:   4,
		Padded: 1,
		Samples: func(epoch, skip int) iter.Seq[int] {
			return slices.Values([]int{3, 1, 4, 15, 9, 2, 6, 5, 35, 3}[skip:])
		},
	}
	for step := range p.Epoch(0, 1) { // skip the first step
		fmt.Println("step", step.Index, "reads", step.Samples, "with", step.Padded, "padding")
	}
	// Output:
	// step 1 reads [9 2 6 5] with 0 padding
	// step 2 reads [35 3] with 1 padding
}

// This example builds a batch from ordinary Go slices.
func ExampleFrom() {
	step := batch.Step{Samples: []int{17, 4}}
	b, err := batch.From(step,
		batch.Values("image", make([]uint8, 2*28*28), 28, 28),
		batch.Values("label", []int64{3, 9}),
		batch.Ragged("tokens", [][]int32{{31, 41, 59}, {26}}),
	)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer b.Release()
	for _, f := range b.Layout.Fields() {
		fmt.Println(f)
	}
	labels := batch.Append([]int(nil), b.Column("label")) // converts from any numeric type
	fmt.Println(labels, batch.View[int32](b.Column("tokens").Row(1)))
	// Output:
	// image uint8[28 28]
	// label int64
	// tokens int32[-1]
	// [3 9] [26]
}

func ExampleCollate() {
	words := []string{"seven", "eight", "nine"}
	read := func(ctx context.Context, epoch, sample int) (string, error) { return words[sample], nil }
	join := func(_ batch.Step, words []string) (string, error) { return strings.Join(words, "+"), nil }

	fetch := batch.Collate(read, join, 0)
	fmt.Println(fetch(context.Background(), batch.Step{Samples: []int{2, 0}}))
	// Output: nine+seven <nil>
}

// This example reads the rows of a ragged column, in which each row can have a different length.
func ExampleColumn_Row() {
	tokens := batch.Field{Name: "tokens", Type: batch.Int32, Shape: []int{-1}}
	layout, err := batch.NewLayout([]batch.Field{tokens}, 3, 6) // 3 rows, 6 tokens in total
	if err != nil {
		fmt.Println(err)
		return
	}
	c := layout.Column(make([]byte, layout.Size()), "tokens")
	copy(c.Offsets, []int32{0, 2, 2, 6})
	copy(batch.View[int32](c), []int32{31, 41, 59, 26, 53, 58})
	for i := range c.Rows {
		fmt.Println(batch.View[int32](c.Row(i)))
	}
	// Output:
	// [31 41]
	// []
	// [59 26 53 58]
}

// This example converts structs to a batch and scans them back. To read structs from files, see the Structs example
// in package pipeline.
func ExampleScan() {
	type Review struct {
		Text  string `json:"text"`
		Stars *int8  `json:"stars"` // may be null
	}
	b, err := batch.FromStructs(batch.Step{}, []Review{{"fine", new(int8(4))}, {"late", nil}})
	if err != nil {
		log.Fatal(err)
	}
	defer b.Release()
	reviews, err := batch.Scan[Review](b)
	fmt.Println(reviews[0].Text, *reviews[0].Stars, reviews[1], err)

	type Rating struct{ Stars int }
	_, err = batch.Scan[Rating](b)
	fmt.Println(err)
	// Output:
	// fine 4 {late <nil>} <nil>
	// sample 1: batch: field Rating.Stars: cannot store null in a non-nullable type; use a pointer type
}

func ExampleFromStructs() {
	type Photo struct {
		Label int          `json:"label"`
		Size  [2]int16     `json:"size"`
		Boxes [][4]float32 `json:"boxes"`
	}
	b, err := batch.FromStructs(batch.Step{Samples: []int{12}}, []Photo{{Label: 3, Size: [2]int16{640, 480}}})
	if err != nil {
		log.Fatal(err)
	}
	defer b.Release()
	fmt.Println(b.Layout.Fields())
	// Output:
	// [label int64 size int16[2] boxes float32[-1 4]]
}
