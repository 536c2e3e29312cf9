package decode

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
)

// The files that a chunk has beside its rows.
const (
	columnsFile  = "columns.json"  // the types of the columns
	warningsFile = "warnings.json" // missing if there are none
	KeyFile      = "key"           // Decoder.Key
)

// ReadColumns returns the types of the columns of the chunk in dir.
func ReadColumns(dir string) (types []format.Column, err error) {
	text, err := os.ReadFile(filepath.Join(dir, columnsFile))
	if err != nil {
		return nil, err
	}
	var columns []format.Stored
	if err := json.Unmarshal(text, &columns); err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, columnsFile), err)
	}
	return format.Restore(columns), nil
}

// writeColumns writes the types of the columns, for ReadColumns.
func writeColumns(dir string, types []format.Column) error {
	text, err := json.Marshal(format.Store(types))
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, columnsFile), text, 0o666)
}

func writeWarnings(dir string, messages []string) error {
	if len(messages) == 0 {
		return nil
	}
	text, err := json.Marshal(messages)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, warningsFile), text, 0o666)
}

// ReadWarnings returns the warnings that decoding the chunk in dir gave.
func ReadWarnings(dir string) (messages []string, err error) {
	text, err := os.ReadFile(filepath.Join(dir, warningsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err == nil {
		err = json.Unmarshal(text, &messages)
	}
	return messages, err
}

// seal records the checksums of a chunk that is about to be published. Those of its shards are known.
func seal(dir string, shards []manifest.Shard) error {
	known := map[string]string{}
	for _, s := range shards {
		known[s.Name] = s.CRC32C
	}
	return cachedir.Seal(dir, known)
}
