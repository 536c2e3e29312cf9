package scan_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest/streamtest"
	"github.com/shardfeed/shardfeed/internal/value"
)

// writeFiles creates files in a temporary directory, and returns the directory. The arguments alternate between a
// file name and its content. Files ending in .gz or .zst are compressed.
func writeFiles(t testing.TB, files ...string) string {
	t.Helper()
	dir := t.TempDir()
	for pair := range slices.Chunk(files, 2) {
		name := filepath.Join(dir, pair[0])
		must(t, os.MkdirAll(filepath.Dir(name), 0o777))
		must(t, os.WriteFile(name, compressByExtension(name, pair[1]), 0o666))
	}
	return dir
}

var encoder, _ = zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(1<<20), zstd.WithZeroFrames(true))

func compressByExtension(name, content string) []byte {
	switch filepath.Ext(name) {
	case ".zst":
		return encoder.EncodeAll([]byte(content), nil)
	case ".gz":
		var b bytes.Buffer
		z, _ := gzip.NewWriterLevel(&b, gzip.BestSpeed)
		z.Write([]byte(content))
		z.Close()
		return b.Bytes()
	}
	return []byte(content)
}

// buildTar returns the contents of a tar archive. The arguments alternate between a file name and its content.
func buildTar(files ...string) string {
	var b strings.Builder
	w := tar.NewWriter(&b)
	for pair := range slices.Chunk(files, 2) {
		w.WriteHeader(&tar.Header{Name: pair[0], Size: int64(len(pair[1])), Mode: 0o644})
		w.Write([]byte(pair[1]))
	}
	w.Close()
	return b.String()
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// numberedLines returns one line for each number in [first, end). Each line is pattern with # replaced by the number.
func numberedLines(first, end int, pattern string) string {
	var b strings.Builder
	for i := first; i < end; i++ {
		b.WriteString(strings.ReplaceAll(pattern, "#", fmt.Sprint(i)) + "\n")
	}
	return b.String()
}

// longText pads rows so that largeFileRows of them span several blocks, and extend beyond the part of a file used for
// schema inference.
var longText = strings.Repeat("lorem ipsum ", 1000)

const largeFileRows = 150

// warningLog records the warnings and skipped rows that a stream reports.
type warningLog struct {
	mu                sync.Mutex
	warnings, skipped []string
}

func (h *warningLog) contains(warning string) bool {
	return slices.ContainsFunc(h.warnings, func(w string) bool { return strings.Contains(w, warning) })
}

// withWarningLog returns a copy of opts that uses an empty cache directory, and records warnings and skipped rows in
// the returned log.
func withWarningLog(t testing.TB, opts storage.Options) (storage.Options, *warningLog) {
	h := new(warningLog)
	add := func(to *[]string, text string) {
		h.mu.Lock()
		defer h.mu.Unlock()
		*to = append(*to, text)
	}
	opts.Cache = t.TempDir()
	opts.Warn = func(message string) { add(&h.warnings, message) }
	opts.Skipped = func(err error) { add(&h.skipped, err.Error()) }
	return opts, h
}

func mustOpenStream(t testing.TB, path string, opts storage.Options) (*storage.Stream, *warningLog) {
	t.Helper()
	opts, h := withWarningLog(t, opts)
	s, err := storage.OpenStream(path, opts)
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	return s, h
}

func checkStreamMatchesTable(t *testing.T, path string, opts storage.Options, windowRows int) {
	t.Helper()
	opts, _ = withWarningLog(t, opts)
	streamtest.Compare(t, path, opts, windowRows)
}

func scanAll(t *testing.T, s *storage.Stream, windowRows int) ([]streamtest.Window, error) {
	return streamtest.Scan(t.Context(), s, streamtest.Names(s), storage.Span{}, storage.WindowLimit{Rows: windowRows})
}

// openAndScan opens path as a stream, reads all rows, and returns the first error.
func openAndScan(t *testing.T, path string, opts storage.Options) error {
	opts, _ = withWarningLog(t, opts)
	s, err := storage.OpenStream(path, opts)
	if err != nil {
		return err
	}
	defer s.Close()
	_, err = scanAll(t, s, 100)
	return err
}

func checkErrorContains(t *testing.T, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("got the error %.500v, want one with %q", err, part)
		}
	}
}

// columnStrings reads the whole stream, and returns the values of the named column formatted as strings.
func columnStrings(t *testing.T, s *storage.Stream, whole bool, column string, windowRows int) (values []string) {
	t.Helper()
	scanner := s.Scan(t.Context(), streamtest.Names(s), 0, storage.WindowLimit{Rows: windowRows})
	defer scanner.Close()
	for w := range iterWindows(t, scanner) {
		b, err := w.Read(t.Context(), stepWithAllRows(w.Table))
		must(t, err)
		for i := range w.Len() {
			row := b.Column(column).Row(i)
			switch {
			case whole:
				values = append(values, formatValue(t, row.Data))
			case b.Null(column, i).Row:
				values = append(values, "null")
			case row.Type == batch.Uint8:
				values = append(values, string(row.Data))
			default:
				values = append(values, formatNumbers(row))
			}
		}
		b.Release()
	}
	return values
}

func stepWithAllRows(table *storage.Table) (step batch.Step) {
	for i := range table.Len() {
		step.Samples = append(step.Samples, i)
	}
	return step
}

// formatValue formats a value that was read with Options.Whole. It strips quotes, so that a JSON string and plain
// text compare equal.
func formatValue(t *testing.T, encoded []byte) string {
	tag, body, _, err := value.Next(encoded)
	must(t, err)
	switch {
	case tag == value.Null:
		return "null"
	case tag == value.Number && batch.Type(body[0]) == value.Bool:
		return fmt.Sprint(body[1] != 0)
	case tag == value.Number || tag == value.Numbers:
		typ := batch.Type(body[0])
		text := formatNumbers(batch.Column{Field: batch.Field{Type: typ}, Rows: (len(body) - 1) / typ.Size(), Data: bytes.Clone(body[1:])})
		if tag == value.Numbers {
			return "[" + text + "]"
		}
		return text
	}
	return strings.Trim(string(body), `"`)
}

func formatNumbers(c batch.Column) string {
	text := fmt.Sprint(batch.Append[float64](nil, c))
	if c.Type < batch.Float16 {
		text = fmt.Sprint(batch.Append[int64](nil, c))
	}
	return strings.ReplaceAll(strings.Trim(text, "[]"), " ", ",")
}

// iterWindows returns an iterator over the scanner's windows. It closes each window after yielding it.
func iterWindows(t testing.TB, scanner *storage.Scanner) iter.Seq[*storage.Window] {
	return func(yield func(*storage.Window) bool) {
		for {
			w, err := scanner.Next()
			if err == io.EOF {
				return
			}
			must(t, err)
			more := yield(w)
			must(t, w.Close())
			if !more {
				return
			}
		}
	}
}
