package discover

import (
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// foreignKind is a kind of directory that another library writes. Some of its files look like a format
// that we read, such as JSON, but have no rows in that format.
type foreignKind struct {
	name    string
	markers []string              // how the paths of files end that prove the kind, from its directory on
	own     func() *regexp.Regexp // matches the paths of those files that have no rows, from that directory on
	advice  string                // how to get the rows
}

var foreignKinds = []foreignKind{
	{
		name:    "a Zarr store",
		markers: []string{"/zarr.json", "/.zarray"},
		own:     lazy.Regexp(`^(zarr\.json|(c[./])?\d+([./]\d+)*)$`),
		advice:  "read the arrays with zarr and save them as .npy files",
	},
	{
		name:    "a Lance table",
		markers: []string{".lance"},
		own:     lazy.Regexp(`\.lance$`),
		advice:  "export the table to Parquet with lance",
	},
	{
		name:    "a litdata directory",
		markers: []string{"/index.json"},
		own:     lazy.Regexp(`^chunk-\d+-\d+(\.\w+)?\.bin$`),
		advice:  "read the rows with litdata and save them with shardfeed.write",
	},
	{
		name:    "a TFDS directory",
		markers: []string{"/dataset_info.json"},
		own:     lazy.Regexp(`^(features\.json|[^/]*\.labels\.txt|[^/]*\.array_record-\d+-of-\d+)$`),
		advice:  `prepare the dataset with file_format="tfrecord" or "parquet"`,
	},
	{
		name:    "a LeRobot directory",
		markers: []string{"/meta/info.json"},
		own:     lazy.Regexp(`^meta/`),
		advice:  "download the data/ directory of the dataset",
	},
	{
		name:    "a model or a tokenizer",
		markers: []string{".safetensors", "/pytorch_model.bin", "/pytorch_model.bin.index.json", "/adapter_config.json", "/tokenizer.json", "/tokenizer_config.json"},
		own: lazy.Regexp(`^(` +
			`(tokenizer|special_tokens_map|added_tokens|vocab|chat_template|modules|model_index|trainer_state|(all|train|eval)_results|config_\w+|\w+_config|[^/]*\.index)\.json|` +
			`(vocab|merges)\.txt|` +
			`(\w*pytorch_model[^/]*|adapter_model|training_args|optimizer|scheduler)\.bin|` +
			`[^/]*\.safetensors)$`),
		advice: "specify the directory that contains the dataset",
	},
}

// foreignFiles is the files of a data set that belong to directories of a foreignKind.
type foreignFiles struct {
	kind  *foreignKind // of the first one
	files []source.File
}

// foreignAmong returns those of some files that belong to directories of a foreignKind.
func (s *search) foreignAmong(ctx context.Context, files []source.File) (found foreignFiles) {
	listed := [][]source.File{s.files, zarrayBeside(ctx, files)}
	for i := range foreignKinds {
		kind := &foreignKinds[i]
		dirs := s.dirsOf(kind, listed)
		if len(dirs) == 0 {
			continue
		}
		own := source.Filter(files, func(f *source.File) bool { return kind.owns(dirs, "/"+s.rel(*f)) })
		if len(own) > 0 && found.kind == nil {
			found.kind = kind
		}
		found.files = append(found.files, minus(own, found.files)...)
	}
	return found
}

var zarrChunk = lazy.Regexp(`^\d+(\.\d+)*$`)

// zarrayBeside returns the marker of Zarr 2, which listings leave out, if the first file is named like a chunk.
func zarrayBeside(ctx context.Context, files []source.File) []source.File {
	if len(files) == 0 || !zarrChunk().MatchString(path.Base(files[0].Name)) {
		return nil
	}
	marker, err := source.Beside(ctx, files[0], ".zarray")
	if err != nil { // most directories have none
		return nil
	}
	return []source.File{marker}
}

// dirsOf returns the directories of a kind, from s.base on and with a slash at both ends.
func (s *search) dirsOf(kind *foreignKind, listed [][]source.File) map[string]bool {
	dirs := map[string]bool{}
	for _, files := range listed {
		for i := range files {
			for _, marker := range kind.markers {
				if !strings.HasSuffix(files[i].Name, path.Base(marker)) {
					continue
				}
				if before, ok := strings.CutSuffix("/"+s.rel(files[i]), marker); ok {
					dir, _ := path.Split(before + marker[:1])
					dirs[dir] = true
				}
			}
		}
	}
	return dirs
}

// owns reports whether a file is in one of the kind's directories, and has no rows.
func (k *foreignKind) owns(dirs map[string]bool, name string) bool {
	for i := range len(name) {
		if name[i] == '/' && dirs[name[:i+1]] && k.own().MatchString(name[i+1:]) {
			return true
		}
	}
	return false
}

// refusal returns the error for a path that has only foreign files.
func (f foreignFiles) refusal(path string) error {
	return fault.Optionf("shards: path %s contains %s, whose files (such as %s) cannot be read as a dataset; "+
		"%s, or pass the full path of a file to read it anyway", path, f.kind.name, f.files[0].Name, f.kind.advice)
}

// checkForeign refuses a directory if all its rows would come from foreign files. It only warns if
// there are also rows from other files, or if the user has asked for such files: with a pattern, with EveryFile,
// or as tokens.
func (s *search) checkForeign(ctx context.Context, f *format.Format, read []source.File) error {
	if s.namesOnlyFiles() || f.Folder || f.Listed {
		return nil
	}
	foreign := s.foreignAmong(ctx, read)
	if foreign.kind == nil {
		return nil
	}
	rest := minus(read, foreign.files)
	advice := foreign.kind.advice
	switch {
	case len(rest) > 0:
		advice = "move such files elsewhere, or specify the files to read"
		if pattern := format.PatternOf(rest); !slices.ContainsFunc(foreign.files, func(f source.File) bool { return mayMatch(pattern, f.Name) }) {
			advice = fmt.Sprintf("to exclude such files, open '%s'", pattern)
		}
	case s.dir && s.Split != EveryFile && s.Format.TokenType == 0:
		return foreign.refusal(s.path)
	}
	name := format.FirstAndMore(foreign.files[0].Name, len(foreign.files))
	format.Warn(ctx, fmt.Sprintf("%s: the file is read as rows, but it belongs to %s and may contain only metadata; %s",
		name, foreign.kind.name, advice))
	return nil
}

// mayMatch reports whether a result of format.PatternOf matches a name.
func mayMatch(pattern, name string) bool {
	dir := pattern[:strings.IndexByte(pattern, '*')]
	ending := pattern[strings.LastIndexByte(pattern, '*')+1:]
	rest, below := strings.CutPrefix(name, dir)
	return below && strings.HasSuffix(rest, ending) && (strings.Contains(pattern, "**") || !strings.Contains(rest, "/"))
}
