package loader_test

import (
	"context"
	"fmt"
	"iter"
	"log"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

// A loader reads words, three to a batch. Most programs get the plan from
// sampler.Distributed.Batches, and read files with the packages below shards.
func Example() {
	words := strings.Fields("the quick brown fox jumps over the lazy dog again")
	plan := batch.Plan{
		Len:  len(words),
		Size: 3,
		Samples: func(epoch, skip int) iter.Seq[int] { // the order of the epoch without the first skip
			return slices.Values([]int{9, 8, 7, 6, 5, 4, 3, 2, 1, 0}[skip:])
		},
	}
	read := func(ctx context.Context, epoch, sample int) (string, error) { return words[sample], nil }
	join := func(_ batch.Step, words []string) (string, error) { return strings.Join(words, " "), nil }

	l := loader.New(plan, batch.Collate(read, join, 0), loader.Config{})
	for sentence, err := range l.Epoch(context.Background(), 0, 1) { // resume after one step
		if err != nil {
			fmt.Println(err)
			return
		}
		fmt.Println(sentence)
	}
	fmt.Println(l.Stats().Steps, "of", plan.Steps(), "batches")
	// Output:
	// the over jumps
	// fox brown quick
	// the
	// 3 of 4 batches
}

// With its own data, a program needs only sampler, batch and loader. This run stops after one step
// on 2 ranks, of which it shows rank 0, and goes on with 1 rank.
func Example_resume() {
	words := strings.Fields("the quick brown fox jumps over the lazy dog again and again")
	read := func(ctx context.Context, epoch, sample int) (string, error) { return words[sample], nil }
	join := func(_ batch.Step, words []string) (string, error) { return strings.Join(words, " "), nil }

	order := sampler.Distributed{Order: sampler.Shuffled(len(words)), Seed: 7, Global: 4}
	cursor := order.Cursor(0, 0) // or the one in a checkpoint
	for _, ranks := range []int{2, 1} {
		order.World = ranks
		at, err := order.Resume(cursor)
		if err != nil {
			log.Fatal(err)
		}
		step := at.Step
		l := loader.New(order.Batches(), batch.Collate(read, join, 0), loader.Config{})
		for sentence, err := range l.Epoch(context.Background(), at.Epoch, at.Step) {
			if err != nil {
				log.Fatal(err)
			}
			fmt.Printf("step %d on %d: %s\n", step, ranks, sentence)
			step++
			cursor = order.Cursor(at.Epoch, step) // save it as JSON, with the model
			if ranks == 2 {
				break
			}
		}
	}
	// Output:
	// step 0 on 2: fox the
	// step 1 on 1: brown again over lazy
	// step 2 on 1: quick again the jumps
}
