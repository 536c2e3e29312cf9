package cache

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

// notesFile has the notes in an entry.
const notesFile = "notes.log"

// notes keep what a scan has learned, so that it goes on after a kill, and reads only new files.
// A key is a hash of all that its value depends on. A line of a file has a checksum, a key and JSON.
type notes struct {
	mu      sync.Mutex
	values  map[string][]byte
	written map[string]bool
	columns map[string][]format.Column // by key; most files have the same
	file    *os.File
	err     error // of the first write that failed
}

// openNotes reads the notes in some files. Those that are used or added get into the first.
func openNotes(own string, others ...string) (*notes, error) {
	n := &notes{values: map[string][]byte{}, written: map[string]bool{}, columns: map[string][]format.Column{}}
	for _, name := range append(others, own) {
		text, _ := os.ReadFile(name) // what is missing is learned again
		for line := range bytes.SplitSeq(text, []byte("\n")) {
			sum, rest, _ := bytes.Cut(line, []byte(" "))
			if key, value, ok := bytes.Cut(rest, []byte(" ")); ok && string(sum) == checksum(rest) {
				n.values[string(key)], n.written[string(key)] = value, name == own
			}
		}
	}
	n.file, n.err = os.OpenFile(own, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666)
	return n, n.err
}

func checksum(text []byte) string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE(text)) }

// keyOf hashes texts.
func keyOf(texts ...string) string {
	var all []byte
	for _, text := range texts {
		all = append(append(all, text...), 0)
	}
	sum := sha256.Sum256(all)
	return hex.EncodeToString(sum[:16])
}

func (n *notes) close() error { return cmp.Or(n.err, n.file.Close()) }

// get reports whether there is a note, and reads it into value.
func (n *notes) get(key string, value any) bool {
	n.mu.Lock()
	text := n.values[key]
	n.mu.Unlock()
	if text == nil || json.Unmarshal(text, value) != nil {
		return false
	}
	n.write(key, text)
	return true
}

func (n *notes) put(key string, value any) {
	if text, err := json.Marshal(value); err == nil {
		n.write(key, text)
	}
}

func (n *notes) write(key string, text []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.written[key] || !bytes.Equal(n.values[key], text) {
		line := fmt.Appendf(nil, "%s %s", key, text)
		_, err := fmt.Fprintf(n.file, "\n%s %s", checksum(line), line) // the last line may be cut short
		n.values[key], n.written[key], n.err = text, true, cmp.Or(n.err, err)
	}
}

// putColumns stores the types of columns, and returns their key.
func (n *notes) putColumns(columns []format.Column) (string, error) {
	text, err := json.Marshal(format.Store(columns))
	key := keyOf(string(text))
	n.write(key, text)
	return key, err
}

// getColumns returns what putColumns has stored. The caller must not change it.
func (n *notes) getColumns(key string) (columns []format.Column, ok bool) {
	n.mu.Lock()
	columns, ok = n.columns[key]
	n.mu.Unlock()
	var types []format.Stored
	if ok || !n.get(key, &types) {
		return columns, ok
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.columns[key] = format.Restore(types)
	return n.columns[key], true
}
