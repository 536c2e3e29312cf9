package storage

import (
	"encoding/json"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/scan"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// This file lets the processes of Python's shardfeed.write divide files among themselves without counting the rows
// first.

// Listing describes the files of a dataset. It is used by the Python package.
type Listing struct {
	// Uncounted reports whether [Open] would have to read all files to count their rows.
	Uncounted bool
	Files     int
	Bytes     int64
	Snapshot  []byte // see Options.Snapshot
	Version   string // changes with the names, sizes and versions of the files
	Stamp     string // see Origin.Stamp
}

// List finds the files of a dataset as [Open] does, without decoding them. It is used by the Python package.
func List(path string, opts Options) (Listing, error) {
	found, err := findFiles(path, &opts)
	defer source.Release(opts.Context)
	if err != nil {
		return Listing{}, err
	}
	l := Listing{Snapshot: found.Snapshot, Version: computeVersion(nil, found.Files, opts)}
	if found.Index != nil {
		l.Version = found.Index.Sum
	}
	l.Uncounted = found.Format != nil && found.Format.Uncounted && found.Counts == nil
	for _, size := range found.FileSizes() {
		l.Files++
		l.Bytes += size
	}
	l.Stamp, err = lazyOrigin(found, opts)().Stamp()
	return l, err
}

// OpenExact is like [OpenStream] with Options.Whole, but guarantees the same rows as [Open]. It is used by the Python
// package. A later row that would add a column or widen a type is an error, and so is a missing or corrupt file.
//
// known is either nil or the result of [Stream.Known] for the same uncounted files and options. If it is not nil,
// no rows are read before a scan, and Head returns nil.
func OpenExact(path string, opts Options, known []byte) (*Stream, error) {
	cfg := scan.Config{Exact: true}
	if known != nil {
		if err := json.Unmarshal(known, &cfg.SavedSchema); err != nil {
			return nil, fault.Optionf("shards: failed to parse the saved schema passed to OpenExact: %w", err)
		}
	}
	opts.Whole = true
	opts.Checksums = false // these files have no stored checksums
	return newStream(path, opts, forTable, cfg)
}

// Known returns the column information inferred from the first rows, for [OpenExact]. Its format may change
// between releases.
func (s *Stream) Known() ([]byte, error) {
	known, err := json.Marshal(s.inner.SaveSchema())
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	return known, nil
}
