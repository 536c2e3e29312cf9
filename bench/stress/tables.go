package main

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/parquet-go/parquet-go"
)

// A shardFile is a generated shard file that is held in memory.
type shardFile struct {
	suffix string
	rows   int
	data   []byte
}

// parquetShard generates a Parquet file with the given number of rows. Each row contains an ID and rowBytes bytes of
// data, which checkRows can verify.
func parquetShard(rows, rowBytes int) (shardFile, error) {
	type row struct {
		ID   int64  `parquet:"id"`
		Data []byte `parquet:"data"`
	}
	random := rand.NewChaCha8([32]byte{})
	return encodeParquet(rows, func(id int64) row { return row{id, makeRowData(random, int(id), rowBytes)} })
}

func encodeParquet[T any](n int, row func(id int64) T) (shardFile, error) {
	rows := make([]T, n)
	for i := range rows {
		rows[i] = row(int64(i))
	}
	var file bytes.Buffer
	err := parquet.Write(&file, rows, parquet.SkipPageBounds("data"), parquet.SkipPageStatistics("data"))
	return shardFile{"parquet", n, file.Bytes()}, err
}

// tarShard is like parquetShard, but generates a tar file in WebDataset format.
func tarShard(rows, rowBytes int) (shardFile, error) {
	var file bytes.Buffer
	var err error
	w := tar.NewWriter(&file)
	random := rand.NewChaCha8([32]byte{})
	add := func(name string, data []byte) {
		if err == nil {
			err = w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(data))})
		}
		if err == nil {
			_, err = w.Write(data)
		}
	}
	for i := range rows {
		add(fmt.Sprintf("%06d.id", i), fmt.Append(nil, i))
		add(fmt.Sprintf("%06d.data", i), makeRowData(random, i, rowBytes))
	}
	err = errors.Join(err, w.Close())
	return shardFile{"tar", rows, file.Bytes()}, err
}

// tempDir creates a temporary directory in parent, first creating parent if necessary.
func tempDir(parent, prefix string) (string, error) {
	if err := os.MkdirAll(parent, 0o777); err != nil {
		return "", err
	}
	return os.MkdirTemp(parent, prefix)
}

// tableSize specifies the dimensions of a generated table that consists of identical files. Rows is the row count per
// file. If Keys is not 0, the table also has a map column with one entry per row, and up to Keys distinct keys
// overall.
type tableSize struct{ Rows, Columns, Keys, Files int }

// write writes the table to dir as jsonl, csv or parquet.
func (s tableSize) write(ctx context.Context, dir, format, python string) (err error) {
	var file bytes.Buffer
	switch format {
	case "jsonl":
		err = writeJSON(&file, s)
	case "csv":
		err = writeCSV(&file, s)
	default:
		err = writeParquet(ctx, &file, s, python)
	}
	for i := 0; i < s.Files && err == nil; i++ {
		err = os.WriteFile(filepath.Join(dir, fmt.Sprintf("%05d.%s", i, format)), file.Bytes(), 0o666)
	}
	return err
}

// row generates row i of the table. Every fourth column contains text, and the rest contain integers, apart from the
// optional map column.
func (s tableSize) row(i int) map[string]any {
	row := map[string]any{}
	for c := range s.Columns {
		name, n := fmt.Sprintf("c%05d", c), int64(i+c)%1000
		row[name] = n
		if c%4 == 3 {
			row[name] = fmt.Sprint("w", n)
		}
	}
	if s.Keys > 0 {
		row["scores"] = map[string]int64{fmt.Sprintf("user%06d", i%s.Keys): 1}
	}
	return row
}

func writeJSON(dst io.Writer, s tableSize) error {
	w := json.NewEncoder(dst)
	for i := range s.Rows {
		if err := w.Encode(s.row(i)); err != nil {
			return err
		}
	}
	return nil
}

// writeCSV writes one file of the generated table to dst as CSV. Map values are formatted as text.
func writeCSV(dst io.Writer, s tableSize) error {
	w, names := csv.NewWriter(dst), slices.Sorted(maps.Keys(s.row(0)))
	_ = w.Write(names) // errors are reported by w.Error below
	cells := make([]string, len(names))
	for i := range s.Rows {
		row := s.row(i)
		for c, name := range names {
			cells[c] = fmt.Sprint(row[name])
		}
		_ = w.Write(cells)
	}
	w.Flush()
	return w.Error()
}

// jsonToParquetScript is a Python script that converts JSON Lines on stdin to Parquet on stdout.
const jsonToParquetScript = `
import json, sys
import pyarrow as pa, pyarrow.parquet as pq
rows = [json.loads(line) for line in sys.stdin]
types = {"scores": pa.map_(pa.string(), pa.int64())}
table = pa.table({name: pa.array([row[name] for row in rows], types.get(name)) for name in rows[0]})
pq.write_table(table, sys.stdout.buffer)
`

// writeParquet writes one file of the generated table to dst as Parquet. It uses pyarrow, which produces most of the
// Parquet files that users read.
func writeParquet(ctx context.Context, dst io.Writer, s tableSize, python string) error {
	var rows bytes.Buffer
	if err := writeJSON(&rows, s); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, python, "-c", jsonToParquetScript)
	cmd.Stdin, cmd.Stdout = &rows, dst
	cmd.Stderr = os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("failed to write a Parquet file with pyarrow: %w; check that pyarrow is installed for the Python interpreter %s", err, python)
	}
	return nil
}
