package tablelog

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

var (
	deltaEntry    = lazy.Regexp(`_delta_log/(\d+)\.(json|checkpoint(?:\.\d+\.(\d+))?\.parquet)$`)
	v2Checkpoint  = lazy.Regexp(`_delta_log/(\d+)\.checkpoint\.` + uuidPattern + `\.(json|parquet)$`)
	columnMapping = lazy.Regexp(`delta\.columnMapping\.mode"[\s:,]*("value":\s*)?"(name|id)"`)
)

// deltaState is the state of a Delta table at one version, built by replaying its log.
type deltaState struct {
	files            map[string]*deltaFile // the live data files, by path
	schema           string                // the table schema as JSON
	hasColumnMapping bool                  // whether column names in the files differ from those in the schema
}

// filterDelta returns the data files that are not part of the latest version of the Delta table t.
func filterDelta(ctx context.Context, t *Table) (outdated []string, err error) {
	state, err := replayDeltaLog(ctx, t.log)
	if err != nil {
		return nil, err
	}
	t.delta = state
	t.delta.files = make(map[string]*deltaFile, len(state.files))
	root := withoutFileScheme(cachedir.Absolute(t.Path())) + "/"
	for _, name := range slices.Sorted(maps.Keys(state.files)) {
		rel := strings.TrimPrefix(withoutFileScheme(name), root)
		if path.IsAbs(rel) || strings.Contains(rel, "://") {
			return nil, fmt.Errorf("the Delta log refers to files in another location, as a shallow clone does (%s)", name)
		}
		t.delta.files[path.Clean(rel)] = state.files[name]
	}
	missing := maps.Clone(t.delta.files)
	for _, f := range t.data {
		if rel := t.relPath(f); t.delta.files[rel] == nil {
			outdated = append(outdated, f.Name)
		} else {
			delete(missing, rel)
		}
	}
	t.missing = slices.Collect(maps.Keys(missing))
	return outdated, nil
}

// withoutFileScheme turns a file: URL into a path.
func withoutFileScheme(name string) string {
	return strings.TrimPrefix(strings.TrimPrefix(name, "file://"), "file:")
}

// replayDeltaLog returns the latest version of a Delta table. It starts at the last checkpoint that has all its parts.
func replayDeltaLog(ctx context.Context, log []source.File) (state deltaState, err error) {
	type checkpointID struct{ version, numParts int }
	commits := map[int]source.File{}
	checkpoints := map[checkpointID][]source.File{}
	start, last := checkpointID{version: -1}, 0
	for _, f := range log {
		m := deltaEntry().FindStringSubmatch(f.Name)
		if m == nil {
			continue
		}
		version, _ := strconv.Atoi(m[1]) // an overflow is reported below as a missing version
		last = max(last, version)
		if m[2] == "json" {
			commits[version] = f
			continue
		}
		numParts, _ := strconv.Atoi(cmp.Or(m[3], "1")) // after an overflow, the checkpoint is incomplete
		id := checkpointID{version, numParts}
		checkpoints[id] = append(checkpoints[id], f)
		if len(checkpoints[id]) == numParts && version > start.version {
			start = id
		}
	}
	state.files = map[string]*deltaFile{}
	for _, f := range checkpoints[start] {
		if err := state.applyFile(ctx, f, checkpointActions); err != nil {
			return state, err
		}
	}
	for version := start.version; version < last; version++ {
		f, ok := commits[version+1]
		if !ok {
			return state, missingVersionError(log, version+1)
		} else if f.Size == 0 {
			return state, fmt.Errorf("%s is empty", f.Name)
		}
		if err := state.applyFile(ctx, f, filelist.ReadSmall); err != nil {
			return state, err
		}
	}
	return state, nil
}

// checkDelta verifies that the selected files, which are live, use neither deletion vectors nor column mapping.
func checkDelta(ctx context.Context, notes note.Sink, t *Table, selected []source.File) error {
	if t.delta.hasColumnMapping {
		return errors.New("the Delta table uses column mapping, which is not supported")
	}
	for _, f := range selected {
		if t.delta.files[t.relPath(f)].DeletionVector != nil {
			return fmt.Errorf("file %s has a deletion vector, which is not supported", t.relPath(f))
		}
	}
	filelist.CompareSizes(ctx, notes, selected, t.dir+t.kind.logDir, func(f source.File) int64 { return max(t.delta.files[t.relPath(f)].Size, 0) })
	t.warnUnsupportedPartitionTypes(notes, resolveNames(t.workDir, selected))
	return nil
}

// missingVersionError explains why log has no commit file for version.
func missingVersionError(log []source.File, version int) error {
	for _, f := range log {
		if m := v2Checkpoint().FindStringSubmatch(f.Name); m != nil && filelist.CompareNumbers(m[1], strconv.Itoa(version)) >= 0 {
			return fmt.Errorf("the Delta log has replaced version %d with a V2 checkpoint, which is not supported", version)
		}
	}
	return fmt.Errorf("the Delta log is missing version %d", version)
}

// deltaAction is one action (one JSON line) in a Delta commit file.
type deltaAction struct {
	Add, Remove *deltaFile
	MetaData    json.RawMessage
}

type deltaMetadata struct{ SchemaString string }

type deltaFile struct {
	Path           string
	Size           int64
	DeletionVector *struct{}
}

func (f *deltaFile) name() string {
	if name, err := url.PathUnescape(f.Path); err == nil {
		return name
	}
	return f.Path
}

// applyFile loads the Delta log file f with read, and applies its actions to s.
func (s *deltaState) applyFile(ctx context.Context, f source.File, read func(context.Context, source.File) ([]byte, error)) error {
	text, err := read(ctx, f)
	if err == nil {
		err = s.applyCommit(text)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", f.Name, err)
	}
	return nil
}

// applyCommit applies the JSON-encoded actions of one commit to s. If the commit both removes and adds a file, in
// either order, the file stays live.
func (s *deltaState) applyCommit(text []byte) error {
	added := map[string]*deltaFile{}
	for in := json.NewDecoder(bytes.NewReader(text)); ; {
		var a deltaAction
		switch err := in.Decode(&a); {
		case err == io.EOF:
			maps.Copy(s.files, added)
			return nil
		case err != nil:
			return err
		case a.Add != nil:
			added[a.Add.name()] = a.Add
		case a.Remove != nil:
			delete(s.files, a.Remove.name())
		case columnMapping().Match(a.MetaData):
			s.hasColumnMapping = true
		default:
			var metadata deltaMetadata
			if json.Unmarshal(a.MetaData, &metadata) == nil && metadata.SchemaString != "" {
				s.schema = metadata.SchemaString
			}
		}
	}
}

// checkpointActions converts the Parquet checkpoint f to equivalent JSON actions, in the format of a Delta commit
// file. For a remote file, the result is cached for offline use.
func checkpointActions(ctx context.Context, f source.File) ([]byte, error) {
	notes := note.Discard // warnings would be about the log rather than the data
	key := f
	key.Name += "#actions and schema, without sidecars"
	return source.Head(ctx, key, func() ([]byte, error) {
		kind, files, err := all.Find(ctx, []source.File{f}, true)
		if err != nil {
			return nil, err
		}
		var text bytes.Buffer
		parts, err := kind.Open(ctx, notes, &format.Set{Files: files})
		for i := 0; i < len(parts) && err == nil; i++ {
			err = parts[i].Read(ctx, notes, func(columns []format.Column) error { return writeActions(json.NewEncoder(&text), columns) })
		}
		return text.Bytes(), err
	})
}

// writeActions encodes a block of Delta checkpoint rows to out as JSON actions.
func writeActions(out *json.Encoder, columns []format.Column) error {
	byName := map[string]format.Column{}
	for _, c := range columns {
		byName[c.Name] = c
	}
	for row := range columns[0].Rows {
		text := func(name string) []byte {
			if c := byName[name]; c.Kind != "" && c.Ragged() && len(c.Row(row).Data) > 0 {
				return c.Row(row).Data
			}
			return nil
		}
		if text("sidecar.path") != nil {
			return errors.New("this is a V2 checkpoint with sidecar files, which is not supported")
		}
		if schema := text("metaData.schemaString"); schema != nil {
			if err := out.Encode(map[string]deltaMetadata{"metaData": {string(schema)}}); err != nil {
				return err
			}
		}
		a := deltaAction{MetaData: text("metaData.configuration")}
		if name := text("add.path"); name != nil {
			a.Add = &deltaFile{Path: string(name)}
			if sizes := byName["add.size"]; sizes.Type == batch.Int64 && len(sizes.Shape) == 0 {
				a.Add.Size = batch.View[int64](sizes.Column)[row]
			}
			if text("add.deletionVector.storageType") != nil {
				a.Add.DeletionVector = &struct{}{}
			}
		}
		if err := out.Encode(a); err != nil {
			return err
		}
	}
	return nil
}
