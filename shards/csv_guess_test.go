package shards_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/shards"
)

func TestRepeatedValueRevealsMissingCSVHeader(t *testing.T) {
	var triples strings.Builder
	for i := range 90 {
		word := fmt.Sprintf("%c%c", 'a'+i/26, 'a'+i%26)
		relation := "has" + word
		if i%15 == 0 {
			relation = "bornIn"
		}
		fmt.Fprintf(&triples, "from%s\tto%[1]s\t%s\n", word, relation)
	}
	path := filepath.Join(writeFiles(t, t.TempDir(), map[string]string{"a.txt": triples.String()}), "a.txt")
	checkWarning(t, path, shards.Options{}, 89, "set header=none")
	checkWarning(t, path, shards.Options{CSV: map[string]string{"header": "none"}}, 90, "")
}

func TestDoubtfulCSVGuessWarnsUntilFormatIsNamed(t *testing.T) {
	dir := writeFiles(t, t.TempDir(), map[string]string{"a.txt": generateLines("It rang # times.<|endoftext|>")})
	noHeader := map[string]string{"header": "none"}
	checkWarning(t, dir, shards.Options{CSV: noHeader}, 30, `the separator is part of "<|endoftext|>"`)
	checkWarning(t, dir, shards.Options{CSV: noHeader, Format: "csv"}, 30, "")
	checkWarning(t, dir, shards.Options{Format: "text"}, 30, "")
}
