package write

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/columns/classfile"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// Join implements shards.Join.
func Join(dir string, tables ...string) error {
	if err := join(dir, tables); err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	return nil
}

func join(dir string, tables []string) error {
	if err := disk.CheckOutput(dir); err != nil {
		return err
	}
	if err := atomicdir.MkdirAll(dir); err != nil {
		return err
	}
	classes, err := mergeClassFiles(tables)
	if err != nil {
		return err
	}
	if err := checkNoOverwrite(dir, tables, classes); err != nil {
		return err
	}
	all := manifest.Manifest{}
	var lengths []histogram.Shard
	for i, table := range tables {
		index, err := manifest.Read(table)
		if err != nil {
			return err
		}
		if i == 0 {
			all.Version, all.Schema = index.Version, index.Schema
		} else if err := schema.CheckSameFields(tables[0], all.Schema, table, index.Schema); err != nil {
			return err
		}
		stored, err := readHistograms(table, index)
		if err != nil {
			return err
		}
		lengths = append(lengths, stored...)
		for _, s := range index.Shards {
			from := slashpath.Join(table, s.Name)
			s.Name = mapped.ShardName(len(all.Shards))
			to := slashpath.Join(dir, s.Name)
			if err := disk.Rename(from, to); errors.Is(err, fs.ErrNotExist) { // already moved by another call
				info, err := os.Stat(to)
				if err != nil {
					return err
				}
				if info.Size() != s.Bytes {
					return &ipcfile.Error{File: to, Batch: -1, Err: fmt.Errorf("the file has %d bytes, but the index %s lists %d bytes; "+
						"remove directory %s and write the tables again", info.Size(), index.Path(), s.Bytes, dir)}
				}
			} else if err != nil {
				return err
			}
			all.Shards = append(all.Shards, s)
		}
	}
	if len(tables) == 0 {
		return errors.New("no tables to join")
	}
	temp, err := os.MkdirTemp(tables[0], "index-*")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)
	if err := errors.Join(all.Write(temp, true), histogram.Write(temp, lengths), classfile.Write(temp, classes)); err != nil {
		return err
	}
	for _, optional := range []string{histogram.FileName, classfile.Name} {
		if err := disk.Rename(slashpath.Join(temp, optional), slashpath.Join(dir, optional)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := disk.Rename(slashpath.Join(temp, manifest.Name), slashpath.Join(dir, manifest.Name)); err != nil {
		return err
	}
	return atomicdir.SyncDir(dir)
}

// readHistograms returns the stored sequence-length histograms for each shard in tableDir. If none are stored, it
// returns one empty placeholder per shard.
func readHistograms(tableDir string, index *manifest.Manifest) ([]histogram.Shard, error) {
	stored, err := histogram.Read(tableDir, len(index.Shards))
	if stored != nil || err != nil {
		return stored, err
	}
	for _, s := range index.Shards {
		stored = append(stored, histogram.Shard{Rows: s.Rows, Sum: s.CRC32C})
	}
	return stored, nil
}

// mergeClassFiles returns the class file for the shards of all tables, or nil if they need none.
func mergeClassFiles(tables []string) (merged []byte, err error) {
	for _, table := range tables {
		content, err := classfile.Read(table)
		if err != nil {
			return nil, err
		}
		merged = classfile.Merge(merged, content)
	}
	return merged, nil
}

// checkNoOverwrite returns an error if joining the tables would overwrite a file in dir. classes is their class file.
func checkNoOverwrite(dir string, tables []string, classes []byte) error {
	overwriteError := func(name string) error {
		return fmt.Errorf("joining the tables would overwrite %s: %w; move the file, or use a different output "+
			"directory", slashpath.Join(dir, name), fs.ErrExist)
	}
	if _, err := manifest.Read(dir); fault.IsStorageFailure(err) {
		return err
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return overwriteError(manifest.Name)
	}
	if _, err := histogram.Read(dir, 0); fault.IsStorageFailure(err) {
		return err
	} else if err != nil {
		return overwriteError(histogram.FileName)
	}
	if existing, err := classfile.Read(dir); err != nil {
		return err
	} else if existing != nil && classes != nil && !bytes.Equal(existing, classes) {
		return overwriteError(classfile.Name)
	}
	n := 0
	for _, table := range tables {
		index, err := manifest.Read(table)
		if err != nil {
			return err
		}
		for _, s := range index.Shards {
			// Check the destination before the source, because another process may move the shard in between.
			var from fs.FileInfo
			to, err := os.Lstat(slashpath.Join(dir, mapped.ShardName(n)))
			if err == nil {
				from, err = os.Lstat(slashpath.Join(table, s.Name))
			}
			if fault.IsStorageFailure(err) {
				return err
			}
			if err == nil && !os.SameFile(from, to) {
				return overwriteError(mapped.ShardName(n))
			}
			n++
		}
	}
	return nil
}
