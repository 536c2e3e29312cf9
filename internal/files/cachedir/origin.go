package cachedir

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/remote/scheme"
)

// Version is the version of the cache format. Increment it when a change affects how all file formats are decoded or
// stored. For a change to a single format, increment its format.Format.Version instead.
const Version = 17

const (
	originName      = "source.json"
	maxSampledFiles = 1000 // maximum length of origin.Sample
)

// origin describes the source data from which a cache entry was built. It is stored as source.json.
type origin struct {
	Source  string        `json:"source"`
	Version int           `json:"version"`
	Digest  string        `json:"digest,omitempty"` // hash of the names and versions of all source files
	Sample  []sampledFile `json:"sample,omitempty"` // a subset of the local source files, used to detect changes
}

type sampledFile struct {
	Name     string `json:"name"`
	Size     int64  `json:"size"`
	Modified int64  `json:"modified"` // modification time in Unix nanoseconds
}

// Record creates the cache entry in dir and writes its source.json, unless that file exists. source is an absolute
// path, or a URL without credentials. digest is an optional hash that changes whenever a source file does. localFiles
// lists the absolute paths of the local source files.
func Record(dir, source, digest string, localFiles []string) error {
	if err := createEntry(dir); err != nil {
		return err
	}
	rememberEntry(dir)
	if _, err := os.Lstat(slashpath.Join(dir, originName)); err == nil {
		return nil
	}
	o := origin{Source: source, Version: Version, Digest: digest}
	for i := 0; i < len(localFiles); i += (len(localFiles) + maxSampledFiles - 1) / maxSampledFiles {
		if info, err := os.Stat(localFiles[i]); err == nil && utf8.ValidString(localFiles[i]) { // JSON requires valid UTF-8
			o.Sample = append(o.Sample, sampledFile{localFiles[i], info.Size(), info.ModTime().UnixNano()})
		}
	}
	return WriteJSON(slashpath.Join(dir, originName), o)
}

// RecordEvictable is like Record, but for a cache entry that is filled gradually and is usable at any stage. It marks
// the entry as complete immediately, so the entry can be evicted whenever no account has it open.
func RecordEvictable(dir, source string, localFiles []string) error {
	metadataPath := slashpath.Join(dir, metadataName)
	if _, err := os.Lstat(metadataPath); err == nil {
		return nil
	}
	if err := Record(dir, source, "", localFiles); err != nil {
		return err
	}
	return WriteJSON(metadataPath, struct{}{})
}

// EntryInfo describes a cache entry and the source from which it was built.
type EntryInfo struct {
	Entry
	Source string // path or URL of the source data; "" if unknown
	Stale  string // the reason why the entry is obsolete, or "" if it is still usable
}

// Describe returns the entries of the cache, most recently used first. It doesn't use
// the network.
func Describe(root string) (all []EntryInfo, err error) {
	entries, err := List(root)
	current := map[string]string{} // the latest digest of each source
	for _, e := range slices.Backward(entries) {
		o := e.origin()
		if current[o.Source] == "" && e.Complete {
			current[o.Source] = o.Digest
		}
		d := EntryInfo{Entry: e, Source: o.Source}
		switch {
		case e.isAbandoned():
			d.Stale = "incomplete"
		case !e.Complete: // a process may be working on it
		case o.Version < Version:
			d.Stale = "old version"
		case o.Digest != "" && o.Digest != current[o.Source]:
			d.Stale = "source changed"
		default:
			d.Stale = o.staleReason()
		}
		all = append(all, d)
	}
	if d, ok := describeListings(root); ok {
		all = append(all, d)
	}
	return all, err
}

// origin reads the entry's source.json. It returns the zero origin if that file is missing.
func (e Entry) origin() (o origin) {
	_ = json.Unmarshal(readFileOrNil(e.Dir, originName), &o) // an entry of unknown origin is reported as stale
	return o
}

// staleReason returns "source missing" or "source changed" if the local source files no longer match o. Otherwise it
// returns "".
func (o origin) staleReason() string {
	if filepath.IsAbs(o.Source) && !strings.ContainsAny(o.Source, "*?[{\uFFFD") {
		if _, err := os.Stat(o.Source); errors.Is(err, fs.ErrNotExist) {
			return "source missing"
		}
	}
	for _, f := range o.Sample {
		info, err := os.Stat(f.Name)
		isModified := err == nil && (info.Size() != f.Size || info.ModTime().UnixNano() != f.Modified)
		if isModified || errors.Is(err, fs.ErrNotExist) {
			return "source changed"
		}
	}
	return ""
}

// Absolute returns the absolute form of a local path or glob pattern. URLs are returned unchanged.
func Absolute(path string) string {
	abs, err := slashpath.Abs(path)
	isAbsoluteList := strings.HasPrefix(path, "{") && filepath.IsAbs(path[1:])
	if err != nil || scheme.IsURL(path) || isAbsoluteList {
		return path
	}
	return abs
}
