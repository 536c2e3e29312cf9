package decode

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// Names of the metadata files in a chunk directory.
const (
	columnsFile  = "columns.json"  // column types
	warningsFile = "warnings.json" // decoding warnings; absent if there are none
	KeyFile      = "key"           // contains Decoder.Key
)

// ReadColumns returns the column types of the chunk in dir.
func ReadColumns(dir string) (types []format.Column, err error) {
	text, err := disk.ReadFile(slashpath.Join(dir, columnsFile))
	if err != nil {
		return nil, err
	}
	var columns []format.Stored
	if err := json.Unmarshal(text, &columns); err != nil {
		return nil, fmt.Errorf("%s: %w", slashpath.Join(dir, columnsFile), err)
	}
	return format.FromStored(columns), nil
}

// writeColumns stores the column types in dir, in the format that ReadColumns reads.
func writeColumns(dir string, types []format.Column) error {
	text, err := json.Marshal(format.ToStored(types))
	if err != nil {
		return err
	}
	return os.WriteFile(slashpath.Join(dir, columnsFile), text, 0o666)
}

func writeWarnings(dir string, notes []note.Note) error {
	if len(notes) == 0 {
		return nil
	}
	text, err := json.Marshal(notes)
	if err != nil {
		return err
	}
	return os.WriteFile(slashpath.Join(dir, warningsFile), text, 0o666)
}

// ReadWarnings returns the warnings that were emitted when the chunk in dir was decoded.
func ReadWarnings(dir string) (notes []note.Note, err error) {
	text, err := disk.ReadFile(slashpath.Join(dir, warningsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err == nil {
		err = json.Unmarshal(text, &notes)
	}
	return notes, err
}

// writeChecksums records the checksums of the files in a finished chunk directory. It reuses the checksums already
// computed for the shard files.
func writeChecksums(dir string, shards []manifest.Shard) error {
	known := map[string]string{}
	for _, s := range shards {
		known[s.Name] = s.CRC32C
	}
	return cachedir.Seal(dir, known)
}
