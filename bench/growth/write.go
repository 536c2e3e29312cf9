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
	"path/filepath"
	"slices"

	"github.com/parquet-go/parquet-go"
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

func writeParquet(to io.Writer, s size) error {
	columns := parquet.Group{}
	for name, value := range s.row(0) {
		switch value.(type) {
		case int64:
			columns[name] = parquet.Int(64)
		case string:
			columns[name] = parquet.String()
		default:
			columns[name] = parquet.Map(parquet.String(), parquet.Int(64))
		}
	}
	w := parquet.NewWriter(to, parquet.NewSchema("table", columns), parquet.PageBufferSize(16<<10))
	for i := range s.rows {
		if err := w.Write(s.row(i)); err != nil {
			return err
		}
	}
	return w.Close()
}
