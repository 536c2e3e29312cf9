package discover

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// TestEverySplitKeywordIsRecognized checks that splitsInName maps each keyword to its split. It guards against the
// hard-coded substrings in mayHaveKeyword getting out of sync with the keyword list.
func TestEverySplitKeywordIsRecognized(t *testing.T) {
	for word, split := range keywords {
		for _, name := range []string{word, "é_" + strings.ToUpper(word) + "2017.jpg"} {
			if got := splitsInName(name); !slices.Equal(got, []string{split}) {
				t.Errorf("%s has the splits %q, want %s", name, got, split)
			}
		}
	}
}

// TestDatasetDictWithCustomSplitNames checks that Find recognizes the splits of a saved Hugging Face DatasetDict even
// if they have nonstandard names.
func TestDatasetDictWithCustomSplitNames(t *testing.T) {
	dir := t.TempDir()
	for name, content := range map[string]string{
		"dataset_dict.json": `{"splits": ["easy", "hard"]}`,
		"easy/0.arrow":      "ARROW1",
		"hard/0.arrow":      "ARROW1",
	} {
		name = filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, []byte(content), 0o666)); err != nil {
			t.Fatal(err)
		}
	}
	opts := Options{Unread: func(file string) { t.Errorf("%s isn't read", file) }}
	if _, err := Find(t.Context(), dir, opts); err == nil || !strings.Contains(err.Error(), `has the splits ["easy" "hard"]`) {
		t.Errorf("without a split, the error is %v", err)
	}
	opts.Notes.Receive = func(n note.Note) { t.Errorf("note: %s", n) }
	easy, hard := slashpath.Join(dir, "easy", "0.arrow"), slashpath.Join(dir, "hard", "0.arrow")
	for split, want := range map[string][]string{"hard": {hard}, "all": {easy, hard}} {
		opts.Split = split
		found, err := Find(t.Context(), dir, opts)
		if err != nil {
			t.Fatalf("%s: %v", split, err)
		}
		if !slices.Equal(found.Shards, want) {
			t.Errorf("%s has %q, want %q", split, found.Shards, want)
		}
	}
}
