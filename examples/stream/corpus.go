package main

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
)

// writeCorpus writes files of compressed JSON lines, with random words from a text.
func writeCorpus(dir string, files int, text string) error {
	if err := os.Mkdir(dir, 0o777); err != nil {
		return err
	}
	words := strings.Fields(text)
	random := rand.New(rand.NewPCG(uint64(files), 0))
	for file := range files {
		var compressed bytes.Buffer
		lines := gzip.NewWriter(&compressed)
		for line := range 20 {
			document := make([]string, 1+line*line/2)
			for i := range document {
				document[i] = words[random.IntN(len(words))]
			}
			fmt.Fprintf(lines, "{\"text\": %q}\n", strings.Join(document, " "))
		}
		if err := lines.Close(); err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("%02d.jsonl.gz", file)), compressed.Bytes(), 0o666); err != nil {
			return err
		}
	}
	return nil
}
