package folder

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/array"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Zips is the format for zip archives of images, audio or video. Archives without media files are read as .npz files.
var Zips = &format.Format{
	Name:           "zip",
	Version:        Version,
	ChecksVersion:  checksVersion + 1,
	Suffixes:       []string{".zip"},
	Open:           openZips,
	ArchiveClasses: zipClasses,
	OneGroup:       true,
	FileNames:      true,
}

// zipEntry identifies a file inside a zip archive.
type zipEntry struct {
	archive  *format.File
	index    int
	checksum uint32 // the CRC-32 of the contents
}

var (
	hiddenEntry = lazy.Regexp(`(^|/)(\.|__)`)
	splitEntry  = lazy.Regexp(`(?i)(?:^|/)(train|test|val|dev)(?:ing|id|idation)?(?:[-_ 0-9][^/]*)?/`)
)

func openZips(ctx context.Context, set *format.Set) ([]format.Part, error) {
	d, err := newZipFolder(ctx, set)
	if err != nil {
		return nil, err
	} else if d == nil {
		return array.NPZ.Open(ctx, set)
	}
	parts, err := d.open(ctx)
	for _, warning := range DoubtfulClasses(set.Files[0].Name, d.classes, d.Files) {
		format.Warn(ctx, warning)
	}
	return parts, err
}

func zipClasses(ctx context.Context, archives []source.File) ([]string, error) {
	d, err := newZipFolder(ctx, &format.Set{Files: archives})
	if d == nil || d.isFlat || HasMetadata(d.Files) {
		return nil, err
	}
	_, classes := d.assignClasses(format.FilterByName(d.Files, format.IsMediaFile))
	return classes, nil
}

// newZipFolder lists the zip archives in set, and presents their entries as a single folder. It returns nil if they
// contain no images, audio or video.
func newZipFolder(ctx context.Context, set *format.Set) (*folder, error) {
	inner := *set
	inner.Refs = false
	d := &folder{Set: &inner, zipEntries: map[string]zipEntry{}}
	var all, skipped []source.File
	for _, f := range set.Files {
		files, hidden, err := d.listArchive(ctx, &format.File{File: f})
		if err != nil {
			return nil, err
		}
		all, skipped = append(all, files...), append(skipped, hidden...)
	}
	switch m := format.MainMediaType(all); {
	case m == nil && format.FilterByName(all, array.NPY.HasSuffix) == nil:
		return nil, explainMissingMedia(all, skipped)
	case m == nil:
		return nil, nil
	case len(format.FilterByName(all, isMetadata)) > 0:
		d.Files = format.FilterByName(all, func(name string) bool { return isMetadata(name) || format.MediaTypeOf(name) != nil })
	default:
		d.Files = addCaptionFiles(all, format.FilterByName(all, m.Matches))
	}
	warnAboutUnreadFiles(ctx, all, d.Files, "the zip archive is read as a dataset of media files; "+
		"to read its other files, unzip it and pass their paths")
	// The class directories start below the directory prefix that all files share.
	common := path.Dir(d.Files[0].Below())
	for _, f := range d.Files {
		for common != "." && !strings.HasPrefix(f.Below(), common+"/") {
			common = path.Dir(common)
		}
	}
	warnAboutPlaceholders(ctx, slices.Concat(all, skipped))
	warnAboutUndecodedNames(ctx, all)
	for i := range d.Files {
		if common != "." {
			d.Files[i].Root += "/" + common
		}
	}
	if !HasMetadata(d.Files) { // otherwise only the listed files are read
		d.warnIfUnpackedDiffers(ctx, skipped, common)
		d.warnAboutSecondCopies(ctx)
	}
	d.isFlat = !slices.ContainsFunc(d.Files, func(f source.File) bool { return strings.Contains(f.Below(), "/") })
	return d, nil
}

// listArchive lists the files in a zip archive as if it were a directory, and records them in d.zipEntries. It
// returns hidden and auxiliary files separately.
func (d *folder) listArchive(ctx context.Context, in *format.File) (files, skipped []source.File, err error) {
	z, err := in.OpenZip(ctx)
	if err != nil {
		return nil, nil, err
	}
	defer z.Close()
	split := ""
	for i, entry := range z.File {
		name := path.Clean("/" + strings.ReplaceAll(entry.Name, `\`, "/"))
		if !entry.Mode().IsRegular() {
			continue
		}
		if hiddenEntry().MatchString(name) || format.IsAuxiliary(name) {
			skipped = append(skipped, source.File{Name: in.Name + name, Root: in.Name})
			continue
		}
		if m := splitEntry().FindStringSubmatch(name); m != nil {
			split = cmp.Or(split, m[1])
			if split != m[1] {
				return nil, nil, in.Err(fmt.Errorf("the archive contains multiple splits (%s and %s); "+
					"unzip it and open a single split", split, m[1]))
			}
		}
		d.zipEntries[in.Name+name] = zipEntry{in, i, entry.CRC32}
		files = append(files, source.File{Name: in.Name + name, Root: in.Name, Size: int64(min(entry.UncompressedSize64, format.MaxBlockBytes+1))})
	}
	slices.Reverse(files) // if several entries have the same name, the last one wins
	slices.SortStableFunc(files, source.CompareNames)
	return slices.CompactFunc(files, func(a, b source.File) bool { return a.Name == b.Name }), skipped, nil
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
	file := a[entry.archive].File[entry.index]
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
