// Package manifest reads and writes manifests. A manifest is the file index.json, which lists the shard files in a
// directory with their row counts, sizes and checksums. It is not the same as the index file of package index.
//
// The package also defines the names of uploaded shards. Each name includes a token, the random ID of an upload
// attempt.
package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/jsonstream"
	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

// Name is the file name of a manifest.
const Name = "index.json"

// MaxSize is the maximum size of a manifest in bytes. It is enough for about two million shards.
const MaxSize = 256 << 20

// Manifest format versions. Writers use the lowest version that can describe a table, so that earlier releases can
// read most tables.
const (
	VersionPlain = 1 // Schema lists every batch column
	VersionTyped = 2 // the shards also contain typed columns (see value.Meaning), which Schema omits
)

// Manifest is the content of an index.json.
type Manifest struct {
	Version int           `json:"version"`
	Schema  []batch.Field `json:"schema"` // the schema shared by all shards
	Shards  []Shard       `json:"shards"` // in row order

	path   string
	byName map[string]int // maps a shard name to its index in Shards
}

// Shard is the manifest entry for one shard file.
type Shard struct {
	Name   string `json:"name"`
	Rows   int    `json:"rows"`
	Bytes  int64  `json:"bytes"`
	CRC32C string `json:"crc32c"` // the checksum of the whole file; see FormatChecksum
}

// Read reads the index.json in dir. Errors are of type *fs.PathError. If the file
// doesn't exist, the error wraps fs.ErrNotExist.
func Read(dir string) (*Manifest, error) {
	path := slashpath.Join(dir, Name)
	m, err := read(path)
	if err != nil {
		if cause, ok := errors.AsType[*fs.PathError](err); ok {
			err = cause.Err
		}
		return nil, &fs.PathError{Op: "manifest:", Path: path, Err: err}
	}
	m.path = path
	return m, nil
}

func read(path string) (*Manifest, error) {
	// Opening a pipe could block forever.
	if info, err := os.Stat(path); err != nil {
		return nil, err
	} else if !disk.IsFile(info) {
		return nil, errors.New("the shard list is not a regular file")
	} else if info.Size() > MaxSize {
		return nil, fmt.Errorf("the shard list is too large: %d bytes (the limit is %d); "+
			"write the dataset with fewer, larger shards, or move this file elsewhere if another program created it",
			info.Size(), MaxSize)
	}
	f, err := disk.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return parse(f)
}

// Parse parses the content of the index.json at path, which may be a URL.
func Parse(path string, text []byte) (*Manifest, error) {
	m, err := parse(bytes.NewReader(text))
	m.path = path
	return m, err
}

// parse reads a manifest. It stops at the first invalid entry, to limit the memory
// that a malicious file can use.
func parse(text io.Reader) (*Manifest, error) {
	m := &Manifest{Schema: []batch.Field{}, Shards: []Shard{}, byName: map[string]int{}}
	in := jsonstream.New(text)
	err := in.Object(func(name string) error {
		switch name {
		case "version":
			if err := in.Value(&m.Version); err != nil {
				return err
			}
			return m.checkVersion()
		case "schema":
			return in.Array(func() error {
				var f batch.Field
				if err := in.Value(&f); err != nil {
					return err
				}
				m.Schema = append(m.Schema, f)
				return checkSchema([]batch.Field{f})
			})
		case "shards":
			return in.Array(func() error {
				var s Shard
				if err := in.Value(&s); err != nil {
					return err
				}
				return m.add(s)
			})
		}
		return fmt.Errorf("malformed shard list: unknown field %q", name)
	})
	if err == nil {
		err = in.End()
	}
	if err == nil {
		err = m.checkVersion() // in case it is missing
	}
	if err == nil {
		err = checkSchema(m.Schema)
	}
	return m, err
}

func (m *Manifest) checkVersion() error {
	if m.Version != VersionPlain && m.Version != VersionTyped {
		return fmt.Errorf("unsupported format version %d: expected version %d or %d", m.Version, VersionPlain, VersionTyped)
	}
	return nil
}

func checkSchema(fields []batch.Field) error {
	if _, err := batch.NewLayout(fields, 1); err != nil {
		return fmt.Errorf("invalid schema: %w", err)
	}
	return nil
}

// add validates s and appends it to m.Shards.
func (m *Manifest) add(s Shard) error {
	_, isDuplicate := m.byName[s.Name]
	switch {
	case s.Name == "" || s.Name == "." || s.Name == ".." || strings.ContainsAny(s.Name, `/\`):
		return fmt.Errorf("invalid shard name %q: must refer to a file in the same directory", s.Name)
	case isDuplicate:
		return fmt.Errorf("shard %s is listed twice", s.Name)
	case s.Rows < 0 || s.Bytes < 0:
		return fmt.Errorf("shard %s has a negative size: %d rows, %d bytes", s.Name, s.Rows, s.Bytes)
	}
	m.byName[s.Name] = len(m.Shards)
	m.Shards = append(m.Shards, s)
	return nil
}

// Missing returns the paths of the listed shards that are not among files. It
// returns nil if m is nil.
func (m *Manifest) Missing(files []string) (paths []string) {
	if m == nil {
		return nil
	}
	have := map[string]bool{}
	for _, file := range files {
		have[filepath.Base(file)] = true
	}
	for _, s := range m.Shards {
		if !have[s.Name] {
			paths = append(paths, slashpath.Join(slashpath.Dir(m.path), s.Name))
		}
	}
	return paths
}

// Find returns the entry of a file. It returns nil if there is none, or if m is
// nil.
func (m *Manifest) Find(file string) *Shard {
	if m == nil {
		return nil
	}
	if i, ok := m.byName[filepath.Base(file)]; ok {
		return &m.Shards[i]
	}
	return nil
}

// Path returns the path or URL from which the manifest was read.
func (m *Manifest) Path() string { return m.path }

// Encode returns the content of index.json.
func (m *Manifest) Encode() ([]byte, error) {
	m.Version = max(m.Version, VersionPlain)
	text, err := json.MarshalIndent(m, "", " ")
	text = stablejson.EscapeInvalid(text, m)
	if err != nil {
		return nil, fmt.Errorf("manifest: %w", err)
	}
	return append(text, '\n'), nil
}

// Write writes index.json into dir. If sync is set, it syncs the file to disk.
func (m *Manifest) Write(dir string, sync bool) error {
	text, err := m.Encode()
	if err != nil {
		return err
	}
	f, err := os.Create(slashpath.Join(dir, Name))
	if err != nil {
		return fmt.Errorf("manifest: %w", err)
	}
	_, err = f.Write(text)
	if sync && err == nil {
		err = disk.Sync(f)
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("manifest: %w", err)
	}
	return nil
}

// FormatChecksum formats a CRC-32C as 8 hexadecimal digits.
func FormatChecksum(crc uint32) string { return fmt.Sprintf("%08x", crc) }
