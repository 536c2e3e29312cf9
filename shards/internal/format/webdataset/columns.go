package webdataset

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// tarColumns is what the first samples of a data set tell about its columns. It holds for all
// archives, so that these agree.
type tarColumns struct {
	// usual has the column for files with a role. It is "" if a sample has several such files.
	usual  map[role]string
	images map[string]bool // columns that are images by their content
	// These columns have the extensions of integers, and text or other bytes.
	texts, raw map[string]bool
}

// role is what the columns left.jpg and left.png have in common.
type role struct {
	stem string
	*format.Medium
}

// roleOf returns the role of a column of images, audio or video, or else the zero role.
func roleOf(column string) role {
	kind := path.Ext("." + column)
	m := format.MediumOf(kind)
	if m == nil || m == format.ImageMedium && !format.IsCommonImage(kind) || kind == ".raw" {
		return role{}
	}
	return role{strings.TrimSuffix(column, kind[1:]), m}
}

var integerFile = lazy.Regexp(`^\.(cls2?|class|index|inx|id|count)$`)

// firstColumns looks at the first 256 files of the samples, or 8 MiB.
func firstColumns(ctx context.Context, files []source.File) (*tarColumns, error) {
	c := &tarColumns{map[role]string{}, map[string]bool{}, map[string]bool{}, map[string]bool{}}
	words := map[string]int{} // how many more values of a column are text than integers
	keys := map[role]string{} // of the last sample with a role
	count := 0
	size := int64(0)
	enough := errors.New("enough")
	look := func(m tarMember) error {
		if r := roleOf(m.column); r.Medium != nil {
			if keys[r] == "" {
				c.usual[r] = m.column
			} else if keys[r] == m.key {
				c.usual[r] = ""
			}
			keys[r] = m.key
		}
		start, err := io.ReadAll(io.LimitReader(m.content, 1024))
		if err != nil {
			return err
		}
		switch kind := path.Ext("." + m.column); {
		case kind == ".img" || kind == ".image":
			c.images[m.column] = c.images[m.column] || format.IsImage(start)
		case integerFile().MatchString(kind):
			if _, err := strconv.ParseInt(string(bytes.TrimSpace(start)), 10, 64); err == nil {
				words[m.column]--
			} else if errors.Is(err, strconv.ErrRange) {
				words[m.column] += 256
			} else {
				words[m.column]++
				c.raw[m.column] = c.raw[m.column] || !utf8.Valid(start)
			}
		}
		count, size = count+1, size+m.size
		if count >= 256 || size > 8*format.BlockBytes {
			return enough
		}
		return nil
	}
	for i := 0; i < len(files) && count == 0; i++ {
		// Reading the rows reports damage. A failed download must not change the columns.
		if err := eachMember(source.Peeking(ctx), &format.File{File: files[i]}, look); err != nil && err != enough && source.IsRemote(files[i].Name) {
			return nil, (&format.File{File: files[i]}).Err(err)
		}
	}
	for _, column := range slices.Sorted(maps.Keys(words)) {
		if c.texts[column] = words[column] > 0; c.texts[column] {
			format.Warn(ctx, fmt.Sprintf("the .%s files do not contain 64-bit integers, so their contents are returned unparsed",
				column))
		} else {
			delete(c.raw, column)
		}
	}
	return c, context.Cause(ctx)
}

// sharedColumns is firstColumns for the whole data set, of which s may be one group.
func sharedColumns(ctx context.Context, s *format.Set) (*tarColumns, error) {
	if s.Shared != nil {
		t, usual := s.Shared.Tar, map[role]string{}
		for _, column := range t.Usual {
			usual[roleOf(column)] = column
		}
		return &tarColumns{usual: usual, images: t.Images, texts: t.Texts, raw: t.Raw}, nil
	}
	c, err := firstColumns(ctx, s.Files)
	if err == nil && s.Learned != nil {
		s.Learned.Tar = format.SharedTar{Usual: slices.Sorted(maps.Values(c.usual)), Images: c.images, Texts: c.texts, Raw: c.raw}
	}
	return c, err
}
