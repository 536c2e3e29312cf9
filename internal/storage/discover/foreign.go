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
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// foreignKind describes an unsupported directory layout written by another library, such as a Zarr store. Its files
// may look like a supported format, such as JSON, but must not be read as rows.
type foreignKind struct {
	name          string
	markers       []string              // path suffixes of the files that identify the layout
	internalFiles func() *regexp.Regexp // matches the layout's internal files, relative to its root
	advice        string                // tells the user how to get readable data
}

const modelKind = "a model or a tokenizer"

var foreignKinds = []foreignKind{
	{
		name:          "a Zarr store",
		markers:       []string{"/zarr.json", "/.zarray"},
		internalFiles: lazy.Regexp(`^(zarr\.json|(c[./])?\d+([./]\d+)*)$`),
		advice:        "read the arrays with zarr and save them as .npy files",
	},
	{
		name:          "a Lance table",
		markers:       []string{".lance"},
		internalFiles: lazy.Regexp(`\.lance$`),
		advice:        "export the table to Parquet with lance",
	},
	{
		name:          "a litdata directory",
		markers:       []string{"/index.json"},
		internalFiles: lazy.Regexp(`^chunk-\d+-\d+(\.\w+)?\.bin$`),
		advice:        "read the rows with litdata and save them with shardfeed.write",
	},
	{
		name:          "a TFDS directory",
		markers:       []string{"/dataset_info.json"},
		internalFiles: lazy.Regexp(`^(features\.json|[^/]*\.labels\.txt|[^/]*\.array_record-\d+-of-\d+)$`),
		advice:        `prepare the dataset with file_format="tfrecord" or "parquet"`,
	},
	{
		name:          "a LeRobot directory",
		markers:       []string{"/meta/info.json"},
		internalFiles: lazy.Regexp(`^meta/`),
		advice:        "download the data/ directory of the dataset",
	},
	{
		name: modelKind,
		markers: []string{
			".safetensors", "/pytorch_model.bin", "/pytorch_model.bin.index.json",
			"/adapter_config.json", "/tokenizer.json", "/tokenizer_config.json",
		},
		internalFiles: lazy.Regexp(`^(` +
			`(tokenizer|special_tokens_map|added_tokens|vocab|chat_template|modules|model_index|trainer_state|` +
			`(all|train|eval)_results|config_\w+|\w+_config|[^/]*\.index)\.json|` +
			`(vocab|merges)\.txt|` +
			`(\w*pytorch_model[^/]*|adapter_model|training_args|optimizer|scheduler)\.bin|` +
			`[^/]*\.safetensors)$`),
		advice: "specify the directory that contains the dataset",
	},
}

// foreignFiles lists files that belong to another library's unsupported directory layout.
type foreignFiles struct {
	kind  *foreignKind // the layout that files[0] belongs to
	files []source.File
}

// findForeignFiles returns the subset of files that belong to an unsupported layout listed in foreignKinds.
func (s *search) findForeignFiles(ctx context.Context, files []source.File) (found foreignFiles) {
	listed := [][]source.File{s.files, findZarrMarker(ctx, files)}
	for i := range foreignKinds {
		kind := &foreignKinds[i]
		dirs := s.findForeignRoots(kind, listed)
		if len(dirs) == 0 {
			continue
		}
		internal := source.Filter(files, func(f *source.File) bool { return kind.isInternalFile(dirs, "/"+s.relPath(*f)) })
		if len(internal) > 0 && found.kind == nil {
			found.kind = kind
		}
		found.files = append(found.files, filelist.Subtract(internal, found.files)...)
	}
	return found
}

var zarrChunk = lazy.Regexp(`^\d+(\.\d+)*$`)

// findZarrMarker returns the .zarray file next to files[0], or nil if there is none. Listings omit this hidden Zarr
// v2 file, so it is looked up separately, but only if files[0] is named like a Zarr chunk.
func findZarrMarker(ctx context.Context, files []source.File) []source.File {
	if len(files) == 0 || !zarrChunk().MatchString(path.Base(files[0].Name)) {
		return nil
	}
	marker, err := source.Sibling(ctx, files[0], ".zarray")
	if err != nil { // most directories have none
		return nil
	}
	return []source.File{marker}
}

// findForeignRoots returns the set of directories in listings that contain one of kind's marker files. Each directory
// is relative to s.base, with a leading and a trailing slash.
func (s *search) findForeignRoots(kind *foreignKind, listings [][]source.File) map[string]bool {
	dirs := map[string]bool{}
	for _, files := range listings {
		for i := range files {
			for _, marker := range kind.markers {
				if !strings.HasSuffix(files[i].Name, path.Base(marker)) {
					continue
				}
				if before, ok := strings.CutSuffix("/"+s.relPath(files[i]), marker); ok {
					dir, _ := path.Split(before + marker[:1])
					dirs[dir] = true
				}
			}
		}
	}
	return dirs
}

// isInternalFile reports whether name is under one of the root directories in dirs and matches k.internalFiles.
func (k *foreignKind) isInternalFile(dirs map[string]bool, name string) bool {
	for i := range len(name) {
		if name[i] == '/' && dirs[name[:i+1]] && k.internalFiles().MatchString(name[i+1:]) {
			return true
		}
	}
	return false
}

// unsupportedError returns the error for a path that contains only files in an unsupported layout.
func (f foreignFiles) unsupportedError(path string) error {
	return fault.Optionf("shards: path %s contains %s, whose files (such as %s) cannot be read as a dataset; "+
		"%s, or pass the full path of a file to read it anyway", path, f.kind.name, f.files[0].Name, f.kind.advice)
}

// excludeForeign removes the internal files of an unsupported layout, such as a tokenizer's, from d.Files, which were
// detected among the chosen files. It returns the removed files. If no data remains, it returns an error, or raises a
// doubt if the user has asked for the files with a pattern, EveryFile or a token type.
func (s *search) excludeForeign(ctx context.Context, d *Found, chosen []source.File) ([]source.File, error) {
	if s.isExplicitFileList() || d.Format == nil || d.Format.Folder || d.Format.HasManifest {
		return nil, nil
	}
	foreign := s.findForeignFiles(ctx, d.Files)
	if foreign.kind == nil {
		return nil, nil
	}
	all := s.findForeignFiles(ctx, chosen).files
	rest := filelist.Subtract(chosen, source.Sorted(all))
	// Data in another format counts beside a tokenizer, but what lies beside a model or in a store only describes it.
	isTokenizerFile := func(f source.File) bool { return format.HasSuffix(f.Name, []string{".json", ".txt"}) }
	isTokenizer := foreign.kind.name == modelKind && len(slices.DeleteFunc(slices.Clone(all), isTokenizerFile)) == 0
	if len(foreign.files) < len(d.Files) || isTokenizer && slices.ContainsFunc(rest, isData) {
		f, files, err := DetectFormat(ctx, s.Notes, s.path, rest, s.Format)
		if err == nil {
			if len(foreign.files) < len(d.Files) || !s.isDir || s.Split == EveryFile { // otherwise v0.12.0 has refused the path
				s.Notes.Correct(correction.ForeignFiles.With(foreign.files[0].Name, foreign.kind.name))
			}
			d.Format, d.Files = f, files
			return all, nil
		} else if len(foreign.files) < len(d.Files) || fault.IsStorageFailure(err) {
			return nil, err
		}
	}
	if s.isDir && s.Split != EveryFile && s.Format.TokenType == 0 {
		return nil, foreign.unsupportedError(s.path)
	}
	s.doubt(note.Doubt{
		Cause:  fmt.Sprintf("%s: the selected files belong to %s, and may contain only metadata", s.path, foreign.kind.name),
		Files:  namesOf(foreign.files),
		Advice: foreign.kind.advice,
	})
	return nil, nil
}
