package loader_test

import (
	"bufio"
	"context"
	"database/sql"
	"fmt"
	"io"
	"iter"
	"log"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

// This example iterates over an in-memory slice in shuffled batches for two epochs.
func Example() {
	words := strings.Fields("the quick brown fox jumps over the lazy dog again")
	share := sampler.Distributed{Order: sampler.Shuffled(len(words)), Seed: 7, Global: 4}
	batches := loader.New(share.Batches(), batch.Slice(words), loader.Config{})
	for b, err := range batches.Epochs(context.Background(), 0, 0, 2) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(b.Epoch, b.Index, b.Items)
	}
	// Output:
	// 0 0 [the again over dog]
	// 0 1 [brown jumps lazy fox]
	// 0 2 [quick the]
	// 1 0 [jumps quick brown again]
	// 1 1 [the lazy the fox]
	// 1 2 [over dog]
}

// This example runs one step as rank 0 of 2, and then resumes from the saved cursor with a world size of 1.
func Example_resume() {
	words := strings.Fields("the quick brown fox jumps over the lazy dog again and again")
	share := sampler.Distributed{Order: sampler.Shuffled(len(words)), Seed: 7, Global: 4}
	cursor := share.Cursor(0, 0) // or the one in a checkpoint
	for _, ranks := range []int{2, 1} {
		share.World = ranks
		at, err := share.Resume(cursor)
		if err != nil {
			log.Fatal(err)
		}
		batches := loader.New(share.Batches(), batch.Slice(words), loader.Config{})
		for b, err := range batches.Epoch(context.Background(), at.Epoch, at.Step) {
			if err != nil {
				log.Fatal(err)
			}
			fmt.Printf("step %d on %d: %s\n", b.Index, ranks, b.Items)
			cursor = share.CursorAfter(b.Step) // save it as JSON, with the model
			if ranks == 2 {
				break
			}
		}
	}
	// Output:
	// step 0 on 2: [fox the]
	// step 1 on 1: [brown again over lazy]
	// step 2 on 1: [quick again the jumps]
}

// messages returns a closed channel with five words, which stands in for a message queue.
func messages() <-chan string {
	queue := make(chan string, 5)
	for word := range strings.FieldsSeq("the quick brown fox jumps") {
		queue <- word
	}
	close(queue)
	return queue
}

// This example groups the messages from a channel into pairs, and processes the pairs in parallel.
func ExampleMap() {
	pairs := batch.Chunk(loader.Channel(messages()), 2)
	join := func(_ context.Context, words []string) (string, error) { return strings.Join(words, "+"), nil }
	for text, err := range loader.Map(context.Background(), pairs, join, loader.Config{}) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(text)
	}
	// Output:
	// the+quick
	// brown+fox
	// jumps
}

// This example groups the rows of a SQL query into pairs, and processes the pairs in parallel. It works with any
// *sql.DB.
func ExampleRows() {
	db := openFakeDB("the quick brown fox jumps", io.EOF)
	defer db.Close()

	query := func(ctx context.Context) (*sql.Rows, error) { return db.QueryContext(ctx, "SELECT word FROM words") }
	words := loader.Rows(query, func(rows *sql.Rows, word *string) error { return rows.Scan(word) })
	join := func(_ context.Context, words []string) (string, error) { return strings.Join(words, "+"), nil }
	for text, err := range loader.Map(context.Background(), batch.Chunk(words, 2), join, loader.Config{}) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(text)
	}
	// Output:
	// the+quick
	// brown+fox
	// jumps
}

// This example reads lines with a bufio.Scanner. Breaking out of the loop cancels the context, which closes the
// reader and unblocks the scanner.
func ExampleMap_scanner() {
	input, output := io.Pipe()
	go fmt.Fprintln(output, "ash")
	lines := func(ctx context.Context) iter.Seq2[string, error] {
		return func(yield func(string, error) bool) {
			defer context.AfterFunc(ctx, func() { input.Close() })()
			scanner := bufio.NewScanner(input)
			for scanner.Scan() {
				if !yield(scanner.Text(), nil) {
					return
				}
			}
			if err := scanner.Err(); err != nil {
				yield("", err)
			}
		}
	}
	upper := func(_ context.Context, line string) (string, error) { return strings.ToUpper(line), nil }
	for line, err := range loader.Map(context.Background(), lines, upper, loader.Config{}) {
		if fmt.Println(line, err); line == "ASH" {
			break
		}
	}
	// Output: ASH <nil>
}
