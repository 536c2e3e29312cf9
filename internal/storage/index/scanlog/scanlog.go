// Package scanlog stores the results of scanning a dataset's files, such as their row counts and schemas. An
// interrupted scan resumes from the log, and a later scan reads only new files.
package scanlog

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"os"
	"sync"

	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// Log is a persistent map from keys to JSON values. A key is a hash of all inputs that its value depends on; see
// [Key]. Each line of the log file contains a checksum, a key and a value. Log is safe for concurrent use.
type Log struct {
	mu      sync.Mutex
	values  map[string][]byte
	written map[string]bool
	columns map[string][]format.Column // decoded schemas by key, cached because most files share one
	file    *os.File
	err     error // first write error
}

// Open opens or creates the log at path, and also loads the records from readOnlyPaths. New records are appended to
// path, as are records from the other files when they are first used.
func Open(path string, readOnlyPaths ...string) (*Log, error) {
	l := &Log{values: map[string][]byte{}, written: map[string]bool{}, columns: map[string][]format.Column{}}
	for _, name := range append(readOnlyPaths, path) {
		text, _ := disk.ReadFile(name) // missing records are simply recomputed
		for line := range bytes.SplitSeq(text, []byte("\n")) {
			sum, rest, _ := bytes.Cut(line, []byte(" "))
			if key, value, ok := bytes.Cut(rest, []byte(" ")); ok && string(sum) == checksum(rest) {
				l.values[string(key)], l.written[string(key)] = value, name == path
			}
		}
	}
	l.file, l.err = os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666)
	return l, l.err
}

func checksum(text []byte) string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE(text)) }

// Key returns a hexadecimal hash of texts, for use as a record key.
func Key(texts ...string) string {
	var all []byte
	for _, text := range texts {
		all = append(append(all, text...), 0)
	}
	sum := sha256.Sum256(all)
	return hex.EncodeToString(sum[:16])
}

// Len returns the number of records.
func (l *Log) Len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.values)
}

// Close closes the file. It returns the error of the first write that failed.
func (l *Log) Close() error { return cmp.Or(l.err, disk.Sync(l.file), l.file.Close()) }

// Get unmarshals the record for key into value, and reports whether a valid record exists.
func (l *Log) Get(key string, value any) bool {
	l.mu.Lock()
	text := l.values[key]
	l.mu.Unlock()
	if text == nil || json.Unmarshal(text, value) != nil {
		return false
	}
	l.write(key, text)
	return true
}

// Put stores value under key, encoded as JSON.
func (l *Log) Put(key string, value any) {
	if text, err := json.Marshal(value); err == nil {
		l.write(key, text)
	}
}

func (l *Log) write(key string, text []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.written[key] || !bytes.Equal(l.values[key], text) {
		line := fmt.Appendf(nil, "%s %s", key, text)
		// start with a newline, in case the previous line is incomplete
		_, err := fmt.Fprintf(l.file, "\n%s %s", checksum(line), line)
		l.values[key] = text
		l.written[key] = true
		l.err = cmp.Or(l.err, err)
	}
}

// PutColumns stores the column types, and returns the key to pass to GetColumns.
func (l *Log) PutColumns(columns []format.Column) (string, error) {
	text, err := json.Marshal(format.ToStored(columns))
	key := Key(string(text))
	l.write(key, text)
	return key, err
}

// GetColumns returns the column types that PutColumns stored under key. The caller must not modify the result.
func (l *Log) GetColumns(key string) (columns []format.Column, ok bool) {
	l.mu.Lock()
	columns, ok = l.columns[key]
	l.mu.Unlock()
	var types []format.Stored
	if ok || !l.Get(key, &types) {
		return columns, ok
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.columns[key] = format.FromStored(types)
	return l.columns[key], true
}
