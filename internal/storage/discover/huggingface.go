package discover

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/encoding/jsonstream"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// listHuggingFaceShards returns the Arrow files, in row order, in a directory written by the Hugging Face datasets
// library. It returns nil for any other directory.
//
// Dataset.save_to_disk lists its shards in state.json. The directory may also contain cache-*.arrow files left by map
// and filter. DatasetDict.save_to_disk writes dataset_dict.json and one directory per split. The load_dataset cache
// keeps the shards of all splits in one directory.
func listHuggingFaceShards(dir string) (names []string, err error) {
	var splits []string
	err = readJSONMembers(slashpath.Join(dir, "dataset_dict.json"), func(in *jsonstream.Reader, name string) error {
		if name != "splits" {
			return in.Skip()
		}
		return in.Value(&splits)
	})
	switch {
	case err != nil:
		return nil, err
	case len(splits) > 0:
		return nil, fault.Optionf("shards: %s has the splits %q; "+
			"open one of them, such as %s, or choose one with Options.Split", dir, splits, slashpath.Join(dir, splits[0]))
	}
	state := slashpath.Join(dir, "state.json")
	err = readJSONMembers(state, func(in *jsonstream.Reader, name string) error {
		switch name {
		case "_data_files":
			names = []string{}
			return in.Array(func() error {
				var file map[string]json.RawMessage
				var name string
				if err := in.Value(&file); err != nil {
					return err
				}
				err := json.Unmarshal(file["filename"], &name)
				isBaseName := name == filepath.Base(name) && name != ".." && name != "."
				if err != nil || !isBaseName {
					return fmt.Errorf("invalid data file name %s in the dataset's metadata: must be a file in the dataset's directory", file["filename"])
				}
				names = append(names, slashpath.Join(dir, name))
				return nil
			})
		case "_indices_data_files":
			var files []json.RawMessage
			if err := in.Value(&files); err != nil || len(files) == 0 {
				return err
			}
			return fmt.Errorf("%w: the dataset is in an old format that stores the row order in a separate file; "+
				"load it with the datasets library and save it again", ipcfile.ErrUnsupported)
		}
		return in.Skip()
	})
	switch {
	case err != nil || len(names) > 0:
		return names, err
	case names != nil:
		return nil, fmt.Errorf("shards: no shards found: the dataset in %s has no rows", dir)
	}
	return listHuggingFaceCache(dir)
}

var arrowShardSuffix = lazy.Regexp(`(-\d+-of-\d+)?\.arrow$`)

// listHuggingFaceCache returns the Arrow shards in a cache directory of Hugging Face's load_dataset, or nil if dir is
// not one.
func listHuggingFaceCache(dir string) (names []string, err error) {
	hasInfo, err := disk.Exists(slashpath.Join(dir, "dataset_info.json"))
	hasManifest := false
	if hasInfo {
		hasManifest, err = disk.Exists(slashpath.Join(dir, manifest.Name))
	}
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	if !hasInfo || hasManifest {
		return nil, nil
	}
	all, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	var tables []string
	for _, e := range all {
		name := e.Name()
		if !strings.HasSuffix(name, ".arrow") || name[0] == '.' || strings.HasPrefix(name, "cache-") {
			continue
		}
		names = append(names, slashpath.Join(dir, name))
		if table := arrowShardSuffix().ReplaceAllString(name, ""); len(tables) == 0 || table != tables[len(tables)-1] {
			tables = append(tables, table)
		}
	}
	if len(tables) > 1 {
		return nil, fault.Optionf("shards: %s contains several tables %q; "+
			"open one of them, such as '%s*.arrow', or choose one with Options.Split", dir, tables, slashpath.Join(dir, tables[0]))
	}
	return names, nil
}

// readJSONMembers reads a JSON object from file and calls member for each key. It does nothing if the file does not
// exist.
func readJSONMembers(file string, member func(in *jsonstream.Reader, name string) error) error {
	info, err := os.Stat(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	if !disk.IsFile(info) { // opening a pipe could block forever
		return fmt.Errorf("shards: %s is not a regular file", file)
	}
	f, err := os.Open(file)
	if err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	defer f.Close()
	text := bufio.NewReader(f)
	head, err := text.Peek(text.Size())
	if err != nil && err != io.EOF {
		return fmt.Errorf("shards: %w", err)
	}
	if err := source.CheckContent(head); err != nil {
		return fmt.Errorf("shards: %s: %w", file, err)
	}
	in := jsonstream.New(text)
	err = in.Object(func(name string) error { return member(in, name) })
	if err == nil {
		err = in.End()
	}
	if err != nil {
		return fmt.Errorf("shards: %s: %w", file, err)
	}
	return nil
}
