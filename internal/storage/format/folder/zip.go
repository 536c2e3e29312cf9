package folder

import (
	"archive/zip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/clutter"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/array"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Zips is the format for zip archives of images, audio or video. Archives without media files are read as .npz files.
var Zips = &format.Format{
	Name:          "zip",
	Version:       Version,
	ChecksVersion: checksVersion + 1,
	Suffixes:      []string{".zip"},
	Open:          openZips,
	ZippedFolder:  true,
	OneGroup:      true,
	FileNames:     true,
}

// zipEntry identifies a file inside a zip archive.
type zipEntry struct {
	archive *format.File
	index   int
}

func openZips(ctx context.Context, notes note.Sink, set *format.Set) ([]format.Part, error) {
	archives, err := ListArchives(ctx, set.Files)
	if err != nil {
		return nil, err
	}
	d, err := newZipFolder(set, archives)
	if err != nil {
		return nil, err
	} else if len(d.Files) == 0 {
		return array.NPZ.Open(ctx, notes, set)
	}
	parts, err := d.open(ctx, notes)
	return remapLabels(parts, d.Classes), err
}

// newZipFolder presents the members of archives that set.Members selects as a single folder.
func newZipFolder(set *format.Set, archives []*Archive) (*folder, error) {
	inner := *set
	inner.Files, inner.Refs = nil, false
	d := &folder{Set: &inner, zipEntries: map[string]zipEntry{}}
	if set.Members == nil {
		d.addDefaultMembers(archives)
	}
	for _, r := range set.Members {
		if min(r.Archive, r.First, r.Count) < 0 || r.Archive >= len(archives) || r.Count > len(archives[r.Archive].Members)-r.First {
			return nil, fmt.Errorf("%s: the index refers to files that are not in the zip archives; build the index again", set.Files[0].Name)
		}
		a := archives[r.Archive]
		for _, m := range a.Members[r.First:][:r.Count] {
			d.addMember(a, m, r.Depth)
		}
	}
	d.isFlat = !slices.ContainsFunc(d.Files, func(f source.File) bool { return strings.Contains(f.Below(), "/") })
	return d, nil
}

// addMember appends m to d.Files. Its Root is depth directories below the archive.
func (d *folder) addMember(a *Archive, m Member, depth int) {
	name, end := a.File.Name+"/"+m.Path, len(a.File.Name)
	for range min(depth, strings.Count(m.Path, "/")) {
		end += 1 + strings.IndexByte(name[end+1:], '/')
	}
	d.zipEntries[name] = zipEntry{a.File, m.Index}
	d.Files = append(d.Files, source.File{Name: name, Root: name[:end], Size: m.Size})
}

// DetectInArchive is like [DetectMedia], for the members of an archive. It includes their metadata files. Other data
// cannot be read from an archive, so it never competes with the media files.
func DetectInArchive(files []source.File) (*format.Format, []source.File) {
	f, read := DetectMedia(files)
	if f != nil && HasMetadata(files) {
		read = format.FilterByName(files, func(name string) bool { return isMetadata(name) || format.IsMediaFile(name) })
	}
	return f, read
}

// Read returns the contents of m. It opens the archive for each call, so it suits only a few files.
func (a *Archive) Read(ctx context.Context, m Member) ([]byte, error) {
	open, content := zipCache{}, make([]byte, m.Size)
	defer open.close()
	return content, open.readEntry(ctx, zipEntry{a.File, m.Index}, content)
}

// extract copies the zip entry f into dir, and returns the extracted file as a one-element list.
func (d *folder) extract(ctx context.Context, f source.File, dir string) ([]source.File, error) {
	open, name := zipCache{}, path.Join(dir, path.Base(f.Name))
	defer open.close()
	contents, err := d.readFiles(ctx, open, []source.File{f}, make([]byte, f.Size))
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(name, contents[0], 0o600); err != nil {
		return nil, err
	}
	return source.List(ctx, name)
}

// zipCache keeps a limited number of zip archives open for reuse.
type zipCache map[*format.File]format.Zip

func (a zipCache) close() {
	for _, z := range a {
		z.Close()
	}
	clear(a)
}

// readEntry reads a zip entry into content, whose length must be the entry's uncompressed size.
func (a zipCache) readEntry(ctx context.Context, entry zipEntry, content []byte) error {
	if _, ok := a[entry.archive]; !ok {
		if len(a) == 32 {
			a.close()
		}
		z, err := entry.archive.OpenZip(ctx)
		if err != nil {
			return err
		}
		a[entry.archive] = z
	}
	entries := a[entry.archive].File
	if entry.index >= len(entries) {
		return errors.New("the zip archive has changed since it was listed; open the dataset again")
	}
	return readZipEntry(entries[entry.index], content)
}

// readZipEntry reads file into content, whose length must be the uncompressed size.
func readZipEntry(file *zip.File, content []byte) error {
	in, err := file.Open()
	if file.Flags&1 != 0 {
		err = errors.New("the zip entry is encrypted")
	}
	if err != nil {
		return fmt.Errorf("cannot read a file in the zip archive: %w; unzip the archive first", err)
	}
	defer in.Close()
	if _, err := io.ReadFull(in, content); err != nil {
		return format.ExplainEOF(err)
	}
	_, err = io.Copy(io.Discard, in) // reading to EOF verifies the checksum
	return err
}

func isClutter(f *source.File) bool { return clutter.Find(f.Below()).Kind != "" }
