package main

import (
	"log"
	"os"
	"slices"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/sampler"
)

func TestMain(m *testing.M) {
	if os.Getenv(jobVariable) != "" { // the test binary was re-executed as a rank
		main()
		return
	}
	m.Run()
}

func Example() {
	if err := compare(nil); err != nil {
		log.Fatal(err)
	}
	// Output:
	// killed 2 ranks after 27 steps
	// resumed on 3 ranks after 20 steps
	// 122880 tokens in 40 steps: the same as in an uninterrupted run
}

// The tokenizer produces the same token IDs as Hugging Face's GPT-2 tokenizer.
func TestTokenizerMatchesGPT2(t *testing.T) {
	ids, _, err := gpt2.Encode("Hello world, it's\n    über")
	if want := []uint{15496, 995, 11, 340, 338, 198, 220, 220, 220, 6184, 120, 527}; !slices.Equal(ids, want) || err != nil {
		t.Errorf("Encode = %v, %v; want %v, nil", ids, err, want)
	}
}

func TestLoadSkipsIncompleteCheckpoint(t *testing.T) {
	dir := t.TempDir()
	for _, saved := range []struct {
		rank, step int
		bookmarks  string
	}{{0, 10, "a"}, {1, 10, "b"}, {0, 20, "c"}} {
		if err := save(job{Dir: dir, Rank: saved.rank, World: 2}, sampler.Cursor{Step: saved.step, Bookmarks: saved.bookmarks}); err != nil {
			t.Fatal(err)
		}
	}
	got, err := load(dir)
	if want := (sampler.Cursor{Step: 10, Bookmarks: "a b"}); got != want || err != nil {
		t.Errorf("load = %+v, %v; want %+v, nil", got, err, want)
	}
}
