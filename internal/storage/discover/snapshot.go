package discover

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/zeebo/xxh3"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// ErrChanged is wrapped by the error that Find returns if the files no longer match Options.Snapshot.
var ErrChanged = fault.MarkUnreadable(errors.New("restore the original files, " +
	"or recreate the Dataset and any splits or selections derived from it"))

// errStreamChanged is like ErrChanged, but with advice for a Stream.
var errStreamChanged = fault.MarkUnreadable(errors.New("restore the original files, or recreate the Stream"))

// snapshot records the files found at a path, so that a later search can select the same files. It stores hashes
// instead of names, because a dataset may have millions of files.
type snapshot struct {
	selectionHashes
	// entries contains 8 bytes per listed file: a 48-bit hash of the name and, in the low 16 bits, a hash of the size
	// and version. The low bits are used only to identify a changed file in error messages.
	entries     []byte
	streamFiles []byte // a stream's file names and sizes; see encodeStreamFiles
	// required stores Found.Required, so that a table has the same rows when it is reopened with different columns.
	required []string
	// outdated contains the entries of the files that the logs of tables have excluded, after one byte that keeps it
	// from being empty. It is nil if no log was applied.
	outdated []byte
	// declaredTypes contains the types that the logs of tables declare for partition columns.
	declaredTypes map[string]string
}

// selectionHashes contains the hashes used to detect whether a dataset's selected files have changed.
type selectionHashes struct {
	Choice uint64 // hash of the options that select files; see hashSelection
	Files  uint64 // hash of the file names and sizes, and the versions of remote files
	Times  uint64 // hash of the modification times of local files
	Host   uint64 // hash of the host name; Times is compared only on the same host
}

const (
	entrySize   = 8
	versionBits = 1<<16 - 1
)

// Tags of the optional sections at the start of an encoded snapshot. A section consists of its tag, an 8-byte length
// and its content.
const (
	streamFilesTag = "streamed"
	requiredTag    = "required"
	outdatedTag    = "outdated"
	declaredTag    = "declared"
)

func appendSection(data []byte, tag string, content []byte) []byte {
	if len(content) == 0 {
		return data
	}
	data = binary.LittleEndian.AppendUint64(append(data, tag...), uint64(len(content)))
	return append(data, content...)
}

// cutSection splits data into the content of its leading section and the remaining bytes. If data does not start with
// tag, content is nil and rest is data.
func cutSection(data []byte, tag string) (content, rest []byte, err error) {
	rest, ok := bytes.CutPrefix(data, []byte(tag))
	if !ok {
		return nil, data, nil
	}
	if len(rest) < 8 || binary.LittleEndian.Uint64(rest) > uint64(len(rest)-8) {
		return nil, nil, corruptSnapshotError()
	}
	end := 8 + binary.LittleEndian.Uint64(rest)
	return rest[8:end], rest[end:], nil
}

func corruptSnapshotError() error {
	return fault.Optionf("shards: Options.Snapshot is corrupt; pass a value returned by Table.Snapshot")
}

func parseSnapshot(data []byte) (s snapshot, err error) {
	if s.streamFiles, data, err = cutSection(data, streamFilesTag); err != nil {
		return s, err
	}
	required, data, err := cutSection(data, requiredTag)
	if err != nil {
		return s, err
	} else if required != nil {
		s.required = strings.Split(string(required), "\x00")
	}
	if s.outdated, data, err = cutSection(data, outdatedTag); err != nil {
		return s, err
	}
	declared, data, err := cutSection(data, declaredTag)
	if err != nil || declared != nil && json.Unmarshal(declared, &s.declaredTypes) != nil {
		return s, corruptSnapshotError()
	}
	n, err := binary.Decode(data, binary.LittleEndian, &s.selectionHashes)
	if err != nil || (len(data)-n)%entrySize != 0 {
		return s, corruptSnapshotError()
	}
	s.entries = data[n:]
	return s, nil
}

func (s snapshot) encode() []byte {
	data := appendSection(nil, streamFilesTag, s.streamFiles)
	data = appendSection(data, requiredTag, []byte(strings.Join(s.required, "\x00")))
	data = appendSection(data, outdatedTag, s.outdated)
	if len(s.declaredTypes) > 0 {
		declared, _ := json.Marshal(s.declaredTypes) // cannot fail for strings
		data = appendSection(data, declaredTag, declared)
	}
	data, _ = binary.Append(data, binary.LittleEndian, s.selectionHashes) // cannot fail: all fields have a fixed size
	return append(data, s.entries...)
}

// versions returns a map from each file's name hash to the 16-bit hash of its size and version.
func (s snapshot) versions() map[uint64]uint64 {
	versions := make(map[uint64]uint64, len(s.entries)/entrySize)
	for rest := s.entries; len(rest) > 0; rest = rest[entrySize:] {
		entry := binary.LittleEndian.Uint64(rest)
		versions[entry&^versionBits] = entry & versionBits
	}
	return versions
}

// snapshotRecorder builds the snapshot of a search. Given a previous snapshot, it also restricts the search to the
// files in that snapshot and verifies that they are unchanged.
type snapshotRecorder struct {
	path     string    // the dataset path, with credentials redacted
	dir      string    // the directory part of a local path before any wildcard, as the user wrote it
	cleanDir string    // dir in the cleaned form used in listings
	previous *snapshot // the snapshot to compare against, or nil
	entries  []byte
	outdated []byte // see snapshot.outdated
	isStream bool

	declaredTypes map[string]string // see snapshot.declaredTypes
}

func newRecorder(path string, opts Options) (*snapshotRecorder, error) {
	r := &snapshotRecorder{path: redact.Path(path), isStream: opts.Streaming}
	if !source.IsRemote(path) {
		literal := path
		if wildcard := strings.IndexAny(path, "*?[{"); wildcard >= 0 {
			literal = path[:wildcard]
		}
		r.dir, _ = filepath.Split(literal)
		r.cleanDir = strings.TrimSuffix(slashpath.Clean(r.dir+"x"), "x")
	}
	if opts.Snapshot == nil {
		return r, nil
	}
	s, err := parseSnapshot(opts.Snapshot)
	r.previous = &s
	return r, err
}

// relativeName returns the name of f relative to r.dir, so that the result is the same whether the dataset was opened
// by a relative or an absolute path.
func (r *snapshotRecorder) relativeName(f *source.File) string {
	name, ok := strings.CutPrefix(f.Name, r.dir)
	if !ok {
		name = strings.TrimPrefix(f.Name, r.cleanDir)
	}
	return name
}

func (r *snapshotRecorder) nameHash(f *source.File) uint64 { return xxh3.HashString(r.relativeName(f)) }

func (r *snapshotRecorder) entry(f *source.File) uint64 {
	version := xxh3.HashString(f.Version()) + uint64(f.Size)
	return r.nameHash(f)&^versionBits | version&versionBits
}

func (r *snapshotRecorder) encodeEntries(files []source.File) []byte {
	entries := make([]byte, 0, len(files)*entrySize)
	for i := range files {
		entries = binary.LittleEndian.AppendUint64(entries, r.entry(&files[i]))
	}
	return entries
}

// recordListing records the listed files and returns them, excluding any that were added since the previous snapshot.
// Non-data files are excluded too, because even a file that is not read can affect the splits or classes.
func (r *snapshotRecorder) recordListing(notes note.Sink, files []source.File) ([]source.File, error) {
	r.entries = r.encodeEntries(files)
	if r.previous == nil || bytes.Equal(r.entries, r.previous.entries) {
		return files, nil
	}
	known := r.previous.versions()
	added := ""
	files = source.Filter(files, func(f *source.File) bool {
		_, ok := known[r.nameHash(f)&^versionBits]
		isNewVisibleFile := !ok && !f.Hidden
		if isNewVisibleFile && added == "" && isData(*f) {
			added = f.Name
		}
		return ok
	})
	if len(files) == 0 {
		return nil, r.filesRemovedError()
	}
	if added != "" {
		notes.Warnf("%s: files that were added after the %[2]s was first opened are not read, "+
			"such as %[3]s; to read them, recreate the %[2]s from its path", r.path, r.typeName(), added)
	}
	r.entries = r.encodeEntries(files)
	return files, nil
}

// recordOutdated records the files that the logs of tables do not count.
func (r *snapshotRecorder) recordOutdated(files []source.File) {
	r.outdated = append([]byte{0}, r.encodeEntries(files)...)
}

// outdatedEarlier returns those of files that were outdated when the previous snapshot was taken, so that later commits
// change nothing. ok is false if there is no such record for opts.
func (r *snapshotRecorder) outdatedEarlier(files []source.File, opts Options) (outdated []source.File, ok bool) {
	if r.previous == nil || len(r.previous.outdated)%entrySize != 1 || r.previous.Choice != hashSelection(opts) {
		return nil, false
	}
	known := snapshot{entries: r.previous.outdated[1:]}.versions()
	return source.Filter(files, func(f *source.File) bool {
		_, ok := known[r.nameHash(f)&^versionBits]
		return ok
	}), true
}

// recordResult sets d.Snapshot. It returns an error if the files selected in d do not match the previous snapshot.
func (r *snapshotRecorder) recordResult(d *Found, opts Options) error {
	if r.isStream && r.previous != nil && r.previous.Choice == hashSelection(opts) {
		if err := r.addPlaceholders(d, opts.SkipBad); err != nil {
			return err
		}
	}
	read := d.Files
	if x := d.Index; x != nil { // an index verifies its data files itself
		read = []source.File{{Name: x.File.Name + " " + x.Sum}}
	}
	if r.previous != nil && r.previous.Choice == hashSelection(opts) {
		d.Required = r.previous.required
	}
	current := snapshot{selectionHashes: r.computeFingerprint(read, opts), entries: r.entries, outdated: r.outdated, required: d.Required}
	current.declaredTypes = r.declaredTypes
	if r.isStream {
		current.streamFiles = r.encodeStreamFiles(d)
	}
	d.Snapshot = current.encode()
	previous := r.previous
	if previous == nil || previous.Choice != current.Choice {
		return nil
	}
	if previous.Files == current.Files && (previous.Times == current.Times || previous.Host != current.Host) {
		return nil
	}
	if d.Index != nil {
		return r.fileChangedError(d.Index.File.Name)
	}
	versions := previous.versions()
	lost := 0
	for i := range read {
		entry := r.entry(&read[i])
		version, known := versions[entry&^versionBits]
		if read[i].Absent() && known {
			lost++
		} else if !read[i].Absent() && version != entry&versionBits {
			return r.fileChangedError(read[i].Name)
		}
	}
	if lost == 0 || len(r.entries)+lost*entrySize != len(previous.entries) {
		return r.filesRemovedError()
	}
	d.Snapshot = previous.encode() // placeholders preserve the positions of the missing shards
	return nil
}

func (r *snapshotRecorder) computeFingerprint(selected []source.File, opts Options) selectionHashes {
	files, times := xxh3.New(), xxh3.New()
	var record []byte
	for i := range selected {
		f := &selected[i]
		record = binary.LittleEndian.AppendUint64(record[:0], r.nameHash(f))
		record = binary.LittleEndian.AppendUint64(record, uint64(f.Size))
		files.Write(record)
		if source.IsRemote(f.Name) {
			files.WriteString(f.Version())
		} else {
			times.WriteString(f.Tag)
		}
	}
	host, _ := os.Hostname() // on failure, all hosts are treated as the same
	return selectionHashes{
		Choice: hashSelection(opts),
		Files:  files.Sum64(),
		Times:  times.Sum64(),
		Host:   xxh3.HashString(host),
	}
}

func hashSelection(opts Options) uint64 {
	selection := opts.Split + "\x00" + opts.Config
	if opts.Format.Format != "" { // it may select more of a pattern's files; all formats select the same ones
		selection += "\x00format"
	}
	return xxh3.HashString(selection)
}

// typeName returns "Stream" or "Dataset", for use in messages.
func (r *snapshotRecorder) typeName() string {
	if r.isStream {
		return "Stream"
	}
	return "Dataset"
}

func (r *snapshotRecorder) fileChangedError(file string) error {
	if r.isStream {
		return fmt.Errorf("shards: %s has changed since the Stream was created; %w", file, errStreamChanged)
	}
	return fmt.Errorf("shards: %s has changed since the Dataset was first opened; %w", file, ErrChanged)
}

func (r *snapshotRecorder) filesRemovedError() error {
	if r.isStream {
		return fmt.Errorf("shards: %s is missing files that existed when the Stream was created; %w", r.path, errStreamChanged)
	}
	const note = "Options.SkipBad can skip a missing file only if an index records its row count; see shardfeed index"
	return fmt.Errorf("shards: %s is missing files that existed when the Dataset was first opened; %w (%s)", r.path, ErrChanged, note)
}
