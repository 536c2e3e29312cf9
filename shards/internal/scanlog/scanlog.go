// Package scanlog records what a scan has learned about files, such as their numbers of rows. A scan
// that was killed resumes from the log, and a later one reads only the files that are new.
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

	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// Log maps keys to JSON values. A key is a hash of all that its value depends on: see [Key]. Each line
// of its file has a checksum, a key and a value. Its methods may be called concurrently.
type Log struct {
	mu      sync.Mutex
	values  map[string][]byte
	written map[string]bool
	columns map[string][]format.Column // by key; most files have the same
	file    *os.File
	err     error // of the first write that failed
}

// Open reads the records in some files. Those that are used or added are appended to own.
func Open(own string, others ...string) (*Log, error) {
	l := &Log{values: map[string][]byte{}, written: map[string]bool{}, columns: map[string][]format.Column{}}
	for _, name := range append(others, own) {
		text, _ := os.ReadFile(name) // what is missing is learned again
		for line := range bytes.SplitSeq(text, []byte("\n")) {
			sum, rest, _ := bytes.Cut(line, []byte(" "))
			if key, value, ok := bytes.Cut(rest, []byte(" ")); ok && string(sum) == checksum(rest) {
				l.values[string(key)], l.written[string(key)] = value, name == own
			}
		}
	}
	l.file, l.err = os.OpenFile(own, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666)
	return l, l.err
}

func checksum(text []byte) string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE(text)) }

// Key hashes texts.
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
func (l *Log) Close() error { return cmp.Or(l.err, l.file.Close()) }

// Get reports whether there is a record, and reads it into value.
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

// Put adds a record.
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
		_, err := fmt.Fprintf(l.file, "\n%s %s", checksum(line), line) // the last line may be incomplete
		l.values[key] = text
		l.written[key] = true
		l.err = cmp.Or(l.err, err)
	}
}

// PutColumns stores the types of columns, and returns their key.
func (l *Log) PutColumns(columns []format.Column) (string, error) {
	text, err := json.Marshal(format.Store(columns))
	key := Key(string(text))
	l.write(key, text)
	return key, err
}

// GetColumns returns what PutColumns has stored. The caller must not change it.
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
	l.columns[key] = format.Restore(types)
	return l.columns[key], true
}
