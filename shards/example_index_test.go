package shards_test

import (
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/shards"
)

// writeLogs writes a directory with two JSON Lines files, and returns it.
func writeLogs(first, second string) string {
	dir, err := os.MkdirTemp("", "logs")
	if err == nil {
		err = errors.Join(os.WriteFile(filepath.Join(dir, "a.jsonl"), []byte(first), 0o666),
			os.WriteFile(filepath.Join(dir, "b.jsonl"), []byte(second), 0o666))
	}
	if err != nil {
		log.Fatal(err)
	}
	return dir
}

// An index stores the row counts, so that Open does not have to read all files first.
func ExampleWriteIndex() {
	dir := writeLogs("{\"id\": 1}\n{\"id\": 2}\n", "{\"id\": 3}\n")
	defer os.RemoveAll(dir)
	index := filepath.Join(dir, "logs.index")
	if _, err := shards.WriteIndex(filepath.Join(dir, "*.jsonl"), index, shards.IndexOptions{}); err != nil {
		log.Fatal(err)
	}
	table, err := shards.Open(index, shards.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer table.Close()
	fmt.Println(table.Len(), "rows")
	// Output:
	// 3 rows
}

// This example finds a file that was cut off in the middle of a row.
func ExampleVerify() {
	dir := writeLogs("{\"id\": 1}\n", "{\"id\": 2}\n{\"id\"")
	defer os.RemoveAll(dir)
	sum, err := shards.Verify(dir, nil, func(p shards.Problem) { fmt.Println("bad:", filepath.Base(p.File)) })
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(sum.Bad, "of", sum.Files, "files")
	// Output:
	// bad: b.jsonl
	// 1 of 2 files
}
