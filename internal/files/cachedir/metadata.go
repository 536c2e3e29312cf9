package cachedir

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
)

// checksumField returns the start of a JSON object, with a checksum of the rest as its first field.
func checksumField(rest []byte) []byte {
	return fmt.Appendf(nil, `{"crc32c":"%08x",`, crc32.Checksum(rest, castagnoli))
}

// WriteJSON is WriteFile for a struct with at least one field. It adds a checksum for ReadJSON.
func WriteJSON(name string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	rest := text[1:]
	return WriteFile(name, append(checksumField(rest), rest...))
}

// ReadJSON reads what WriteJSON has written. The error wraps ErrDamaged if the file differs from that.
func ReadJSON(name string, value any) error {
	text, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	field, rest, _ := bytes.Cut(text, []byte(","))
	if string(field)+"," != string(checksumField(rest)) {
		return damaged(name)
	}
	return json.Unmarshal(text, value)
}

// WriteFile replaces a file at the top of an entry atomically.
func WriteFile(name string, text []byte) error {
	return atomicdir.WriteFile(name, text, atomicdir.FileOptions{Volatile: true})
}

// readFile is os.ReadFile, but doesn't read links, pipes and huge files.
func readFile(name string) ([]byte, error) {
	info, err := os.Lstat(name)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() || info.Size() > 256<<20 {
		return nil, fmt.Errorf("invalid cache file %s: must be a regular file of at most 256 MiB", name)
	}
	return os.ReadFile(name)
}

// readRegular returns the content of a file in dir, or nil if readFile fails.
func readRegular(dir, name string) []byte {
	text, _ := readFile(filepath.Join(dir, name))
	return text
}
