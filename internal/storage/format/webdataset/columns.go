package webdataset

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// tarColumns holds the column properties inferred from the first samples of a dataset. They apply to all of its
// archives, so that the archives have the same schema.
type tarColumns struct {
	// primaryColumn maps each group of interchangeable extensions, such as jpg and png, to the column that stores
	// them all. The column is "" if one sample has several files from the group.
	primaryColumn map[mediaGroup]string
	isImage       map[string]bool // the columns that were recognized as images by their content
	// The columns whose extension implies integers (such as .cls), but whose files contain something else. They are
	// read as text, or as bytes if they are also in isBinary.
	isText, isBinary map[string]bool
	// splitKeys holds the first samples' keys that name a split. The keys of every archive are compared with them.
	splitKeys []string
}

// mediaGroup identifies columns that have the same name stem and media type, and differ only in file format, such as
// left.jpg and left.png.
type mediaGroup struct {
	stem string
	*format.MediaType
}

// mediaGroupOf returns the name stem and media type of an image, audio or video column. It returns the zero value for
// other columns.
func mediaGroupOf(column string) mediaGroup {
	kind := path.Ext("." + column)
	m := format.MediaTypeOf(kind)
	isRareImage := m == format.ImageMedia && !format.IsCommonImage(kind)
	if m == nil || isRareImage || kind == ".raw" {
		return mediaGroup{}
	}
	return mediaGroup{strings.TrimSuffix(column, kind[1:]), m}
}

var integerExt = lazy.Regexp(`^\.(cls2?|class|index|inx|id|count)$`)

// inferColumns infers the column properties from the first non-empty archive. It examines up to 256 files, or about 8
// MiB.
func inferColumns(ctx context.Context, notes note.Sink, files []source.File, choice format.Choice) (*tarColumns, error) {
	c := &tarColumns{primaryColumn: map[mediaGroup]string{}, isImage: map[string]bool{}, isText: map[string]bool{}, isBinary: map[string]bool{}}
	textVotes := map[string]int{}   // for each column, the number of text values minus the number of integers
	keys := map[mediaGroup]string{} // the key of the last sample that had a file in each group
	count := 0
	size := int64(0)
	errStop := errors.New("enough")
	var sampleKeys []string
	inspect := func(m tarMember) error {
		if m.key == "" || m.isLink() {
			return nil
		}
		sampleKeys = append(sampleKeys, m.key)
		if r := mediaGroupOf(m.column); r.MediaType != nil {
			if keys[r] == "" {
				c.primaryColumn[r] = m.column
			} else if keys[r] == m.key {
				c.primaryColumn[r] = ""
			}
			keys[r] = m.key
		}
		start, err := io.ReadAll(io.LimitReader(m.content, 1024))
		if err != nil {
			return err
		}
		switch kind := path.Ext("." + m.column); {
		case kind == ".img" || kind == ".image":
			c.isImage[m.column] = c.isImage[m.column] || format.IsImage(start)
		case integerExt().MatchString(kind):
			if _, err := strconv.ParseInt(string(bytes.TrimSpace(start)), 10, 64); err == nil {
				textVotes[m.column]--
			} else if errors.Is(err, strconv.ErrRange) {
				textVotes[m.column] += 256
			} else {
				textVotes[m.column]++
				c.isBinary[m.column] = c.isBinary[m.column] || !utf8.Valid(start)
			}
		}
		count, size = count+1, size+m.size
		if count >= 256 || size > 8*format.BlockBytes {
			return errStop
		}
		return nil
	}
	for i := 0; i < len(files) && count == 0; i++ {
		// Corruption is reported later, when the rows are read. But a failed download must not change the inferred
		// columns.
		if err := forEachMember(source.WithPeeking(ctx), notes, &format.File{File: files[i]}, choice, inspect); err != nil &&
			err != errStop && source.IsRemote(files[i].Name) {
			return nil, (&format.File{File: files[i]}).Err(err)
		}
		if !isInSplit(files[i]) {
			c.splitKeys = selectSplitKeys(sampleKeys)
		}
	}
	for _, column := range slices.Sorted(maps.Keys(textVotes)) {
		c.isText[column] = textVotes[column] > 0
		if c.isText[column] {
			notes.Warnf("the .%s files do not contain 64-bit integers, so their contents are returned unparsed",
				column)
		} else {
			delete(c.isBinary, column)
		}
	}
	return c, context.Cause(ctx)
}

// datasetColumns returns the column properties of the whole dataset. If s covers only a subset of the files, it uses
// the earlier result in s.Shared. Otherwise it calls inferColumns, and saves the result in s.Learned if that is set.
func datasetColumns(ctx context.Context, notes note.Sink, s *format.Set) (*tarColumns, error) {
	if s.Shared != nil {
		t, primary := s.Shared.Tar, map[mediaGroup]string{}
		for _, column := range t.Usual {
			primary[mediaGroupOf(column)] = column
		}
		return &tarColumns{primaryColumn: primary, isImage: t.Images, isText: t.Texts, isBinary: t.Raw, splitKeys: t.SplitKeys}, nil
	}
	c, err := inferColumns(ctx, notes, s.Files, s.Choice)
	if err == nil && s.Learned != nil {
		s.Learned.Tar = format.SharedTar{Usual: slices.Sorted(maps.Values(c.primaryColumn)), Images: c.isImage, Texts: c.isText, Raw: c.isBinary}
		s.Learned.Tar.SplitKeys = c.splitKeys
	}
	return c, err
}
