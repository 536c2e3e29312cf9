//go:build unix

package main

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

var writers = map[string]func(io.Writer, size) error{"jsonl": writeJSON, "csv": writeCSV, "parquet": writeParquet}

// write writes the files of a table, which all have the same rows.
func write(dir, format string, s size) error {
	var file bytes.Buffer
	err := writers[format](&file, s)
	if err == nil {
		err = os.Mkdir(dir, 0o777)
	}
	for i := 0; i < s.files && err == nil; i++ {
		err = os.WriteFile(filepath.Join(dir, fmt.Sprintf("%05d.%s", i, format)), file.Bytes(), 0o666)
	}
	return err
}

// row returns a row with integers, and text in every fourth column.
func (s size) row(i int) map[string]any {
	row := map[string]any{}
	for c := range s.columns {
		name, n := fmt.Sprintf("c%05d", c), int64(i+c)%1000
		if row[name] = n; c%4 == 3 {
			row[name] = fmt.Sprint("w", n)
		}
	}
	if s.keys > 0 {
		row["scores"] = map[string]int64{fmt.Sprintf("user%06d", i%s.keys): 1}
	}
	return row
}

func writeJSON(to io.Writer, s size) error {
	w := json.NewEncoder(to)
	for i := range s.rows {
		if err := w.Encode(s.row(i)); err != nil {
			return err
		}
	}
	return nil
}

// writeCSV writes maps as text.
func writeCSV(to io.Writer, s size) error {
	w, names := csv.NewWriter(to), slices.Sorted(maps.Keys(s.row(0)))
	_ = w.Write(names) // w keeps its error
	cells := make([]string, len(names))
	for i := range s.rows {
		row := s.row(i)
		for c, name := range names {
			cells[c] = fmt.Sprint(row[name])
		}
		_ = w.Write(cells)
	}
	w.Flush()
	return w.Error()
}

// toParquet converts JSON lines.
const toParquet = `
import json, sys
import pyarrow as pa, pyarrow.parquet as pq
rows = [json.loads(line) for line in sys.stdin]
types = {"scores": pa.map_(pa.string(), pa.int64())}
table = pa.table({name: pa.array([row[name] for row in rows], types.get(name)) for name in rows[0]})
pq.write_table(table, sys.stdout.buffer)
`

func writeParquet(to io.Writer, s size) error {
	var rows bytes.Buffer
	if err := writeJSON(&rows, s); err != nil {
		return err
	}
	cmd := exec.Command(*python, "-c", toParquet)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = &rows, to, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("writing Parquet: %w: name a Python with pyarrow in -python", err)
	}
	return nil
}
