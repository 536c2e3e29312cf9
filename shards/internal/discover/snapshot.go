package discover

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/zeebo/xxh3"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// ErrChanged is wrapped by the error for files that differ from Options.Snapshot.
var ErrChanged = fault.MarkUnreadable(errors.New("restore the original files, " +
	"or recreate the Dataset and any splits or selections derived from it"))

// errStreamChanged is ErrChanged for a stream.
var errStreamChanged = fault.MarkUnreadable(errors.New("restore the original files, or recreate the Stream"))

// snapshot records the files of a path, so that a later search finds the same. It has hashes in
// place of names, since a data set may have millions of files.
type snapshot struct {
	summary
	// entries has 8 bytes for each listed file: a hash of its name, and in the lowest 16 bits a
	// hash of its size and version. These bits only serve to name a changed file.
	entries []byte
	kept    []byte // of a stream: see recorder.keep
	// required is Found.Required. It lets a table keep its rows when it is reopened with other columns.
	required []string
}

// summary has hashes of the files that are read.
type summary struct {
	Choice uint64 // of Options.Split and Options.Config
	Files  uint64 // of their names and sizes, and of the versions of remote ones
	Times  uint64 // of the modification times of local ones
	Host   uint64 // a copy on another machine has other times
}

const (
	entrySize   = 8
	versionBits = 1<<16 - 1
)

// A snapshot may begin with these sections. Each has its mark, its size in 8 bytes, and its content.
const (
	keptMark     = "streamed"
	requiredMark = "required"
)

func appendSection(data []byte, mark string, content []byte) []byte {
	if len(content) == 0 {
		return data
	}
	data = binary.LittleEndian.AppendUint64(append(data, mark...), uint64(len(content)))
	return append(data, content...)
}

// cutSection returns the content of the section at the start of data, or nil if it has another mark.
func cutSection(data []byte, mark string) (content, rest []byte, err error) {
	rest, ok := bytes.CutPrefix(data, []byte(mark))
	if !ok {
		return nil, data, nil
	}
	if len(rest) < 8 || binary.LittleEndian.Uint64(rest) > uint64(len(rest)-8) {
		return nil, nil, damagedSnapshot()
	}
	end := 8 + binary.LittleEndian.Uint64(rest)
	return rest[8:end], rest[end:], nil
}

func damagedSnapshot() error {
	return fault.Optionf("shards: Options.Snapshot is corrupt; pass a value returned by Table.Snapshot")
}

func parseSnapshot(data []byte) (s snapshot, err error) {
	if s.kept, data, err = cutSection(data, keptMark); err != nil {
		return s, err
	}
	required, data, err := cutSection(data, requiredMark)
	if err != nil {
		return s, err
	} else if required != nil {
		s.required = strings.Split(string(required), "\x00")
	}
	n, err := binary.Decode(data, binary.LittleEndian, &s.summary)
	if err != nil || (len(data)-n)%entrySize != 0 {
		return s, damagedSnapshot()
	}
	s.entries = data[n:]
	return s, nil
}

func (s snapshot) encode() []byte {
	data := appendSection(nil, keptMark, s.kept)
	data = appendSection(data, requiredMark, []byte(strings.Join(s.required, "\x00")))
	data, _ = binary.Append(data, binary.LittleEndian, s.summary) // it has only numbers
	return append(data, s.entries...)
}

// versions returns the version bits of each entry, by its other bits.
func (s snapshot) versions() map[uint64]uint64 {
	versions := make(map[uint64]uint64, len(s.entries)/entrySize)
	for rest := s.entries; len(rest) > 0; rest = rest[entrySize:] {
		entry := binary.LittleEndian.Uint64(rest)
		versions[entry&^versionBits] = entry & versionBits
	}
	return versions
}

// snapshotRecorder makes the snapshot of a search, and holds the search to an earlier snapshot.
type snapshotRecorder struct {
	path     string    // without secrets
	dir      string    // the directory that the path starts from, as the user has written it
	cleanDir string    // the same, as listings write it
	earlier  *snapshot // or nil
	entries  []byte
	streamed bool
}

func newRecorder(path string, opts Options) (*snapshotRecorder, error) {
	r := &snapshotRecorder{path: redact.Path(path), streamed: opts.Streaming}
	if !source.IsRemote(path) {
		literal := path
		if wildcard := strings.IndexAny(path, "*?[{"); wildcard >= 0 {
			literal = path[:wildcard]
		}
		r.dir, _ = filepath.Split(literal)
		r.cleanDir = strings.TrimSuffix(filepath.Clean(r.dir+"x"), "x")
	}
	if opts.Snapshot == nil {
		return r, nil
	}
	s, err := parseSnapshot(opts.Snapshot)
	r.earlier = &s
	return r, err
}

// relative returns a name for a file that is the same for a relative and an absolute path.
func (r *snapshotRecorder) relative(f *source.File) string {
	name, ok := strings.CutPrefix(f.Name, r.dir)
	if !ok {
		name = strings.TrimPrefix(f.Name, r.cleanDir)
	}
	return name
}

func (r *snapshotRecorder) name(f *source.File) uint64 { return xxh3.HashString(r.relative(f)) }

func (r *snapshotRecorder) entry(f *source.File) uint64 {
	version := xxh3.HashString(f.Version()) + uint64(f.Size)
	return r.name(f)&^versionBits | version&versionBits
}

func (r *snapshotRecorder) entriesOf(files []source.File) []byte {
	entries := make([]byte, 0, len(files)*entrySize)
	for i := range files {
		entries = binary.LittleEndian.AppendUint64(entries, r.entry(&files[i]))
	}
	return entries
}

// listed records the files of the path, and returns them without those that the earlier snapshot
// lacks. Even a file that isn't read could change the splits or the classes.
func (r *snapshotRecorder) listed(ctx context.Context, files []source.File) ([]source.File, error) {
	r.entries = r.entriesOf(files)
	if r.earlier == nil || bytes.Equal(r.entries, r.earlier.entries) {
		return files, nil
	}
	known := r.earlier.versions()
	added := ""
	files = source.Filter(files, func(f *source.File) bool {
		_, ok := known[r.name(f)&^versionBits]
		if !ok && added == "" && !f.Hidden && isData(*f) {
			added = f.Name
		}
		return ok
	})
	if len(files) == 0 {
		return nil, r.removed()
	}
	if added != "" {
		format.Warn(ctx, fmt.Sprintf("%s: files that were added after the %[2]s was first opened are not read, "+
			"such as %[3]s; to read them, recreate the %[2]s from its path", r.path, r.noun(), added))
	}
	r.entries = r.entriesOf(files)
	return files, nil
}

// found sets Found.Snapshot. It fails if the files that are read differ from the earlier snapshot.
func (r *snapshotRecorder) found(d *Found, opts Options) error {
	if r.streamed && r.earlier != nil && r.earlier.Choice == choiceOf(opts) {
		if err := r.restore(d, opts.SkipBad); err != nil {
			return err
		}
	}
	read := d.Files
	if x := d.Index; x != nil { // it checks its files itself
		read = []source.File{{Name: x.File.Name + " " + x.Sum}}
	}
	if r.earlier != nil && r.earlier.Choice == choiceOf(opts) {
		d.Required = r.earlier.required
	}
	now := snapshot{summary: r.summarize(read, opts), entries: r.entries, required: d.Required}
	if r.streamed {
		now.kept = r.keep(d)
	}
	d.Snapshot = now.encode()
	then := r.earlier
	if then == nil || then.Choice != now.Choice {
		return nil
	}
	if then.Files == now.Files && (then.Times == now.Times || then.Host != now.Host) {
		return nil
	}
	if d.Index != nil {
		return r.changed(d.Index.File.Name)
	}
	versions := then.versions()
	lost := 0
	for i := range read {
		entry := r.entry(&read[i])
		version, known := versions[entry&^versionBits]
		if read[i].Absent() && known {
			lost++
		} else if !read[i].Absent() && version != entry&versionBits {
			return r.changed(read[i].Name)
		}
	}
	if lost == 0 || len(r.entries)+lost*entrySize != len(then.entries) {
		return r.removed()
	}
	d.Snapshot = then.encode() // the lost shards have kept their positions
	return nil
}

func (r *snapshotRecorder) summarize(read []source.File, opts Options) summary {
	files, times := xxh3.New(), xxh3.New()
	var record []byte
	for i := range read {
		f := &read[i]
		record = binary.LittleEndian.AppendUint64(record[:0], r.name(f))
		record = binary.LittleEndian.AppendUint64(record, uint64(f.Size))
		files.Write(record)
		if source.IsRemote(f.Name) {
			files.WriteString(f.Version())
		} else {
			times.WriteString(f.Tag)
		}
	}
	host, _ := os.Hostname() // without a name, all machines count as one
	return summary{
		Choice: choiceOf(opts),
		Files:  files.Sum64(),
		Times:  times.Sum64(),
		Host:   xxh3.HashString(host),
	}
}

func choiceOf(opts Options) uint64 { return xxh3.HashString(opts.Split + "\x00" + opts.Config) }

// noun returns what the user has made of the files.
func (r *snapshotRecorder) noun() string {
	if r.streamed {
		return "Stream"
	}
	return "Dataset"
}

func (r *snapshotRecorder) changed(file string) error {
	if r.streamed {
		return fmt.Errorf("shards: %s has changed since the Stream was created; %w", file, errStreamChanged)
	}
	return fmt.Errorf("shards: %s has changed since the Dataset was first opened; %w", file, ErrChanged)
}

func (r *snapshotRecorder) removed() error {
	if r.streamed {
		return fmt.Errorf("shards: %s is missing files that existed when the Stream was created; %w", r.path, errStreamChanged)
	}
	const note = "Options.SkipBad can skip a missing file only if an index records its row count; see shardfeed index"
	return fmt.Errorf("shards: %s is missing files that existed when the Dataset was first opened; %w (%s)", r.path, ErrChanged, note)
}
