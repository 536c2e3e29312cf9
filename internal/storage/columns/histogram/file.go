package histogram

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

// Read parses the histogram file in dir. It returns nil if the file does not exist, or does not describe exactly
// count shards.
func Read(dir string, count int) ([]Shard, error) {
	name := slashpath.Join(dir, FileName)
	data, err := disk.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	shards, err := Parse(data, count)
	if err != nil {
		return nil, fmt.Errorf("cannot read sequence length file %s: %w; remove the file", name, err)
	}
	return shards, nil
}

// Write creates and syncs the histogram file in dir. It writes nothing if no shard has a histogram.
func Write(dir string, shards []Shard) error {
	data := Format(shards)
	if data == nil {
		return nil
	}
	f, err := os.Create(slashpath.Join(dir, FileName))
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, disk.Sync(f), f.Close())
}
