package folder

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/files/clutter"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// This file warns about the names in zip archives that may give wrong rows. It reads no entry.

const unzipWithEncodingAdvice = "unzip the archive with the encoding of the machine that created it, and open the directory; " +
	"for example, run python -m zipfile --metadata-encoding cp850 -e a.zip out with Python 3.11 or later, " +
	"and use cp850 for Western European, cp866 for Russian, cp932 for Japanese or cp936 for Chinese names"

const twoUnderscoresAdvice = "files whose names begin with two underscores are not read in a zip archive, " +
	"so the unpacked archive would give other rows; unzip it, and open the directory"

// explainMissingMedia returns an error if the entries of an archive without media files show why it has none. skipped
// lists the entries that archives skip.
func explainMissingMedia(entries, skipped []source.File) error {
	all := slices.Concat(entries, skipped)
	if format.HasHEIC(entries) {
		return fmt.Errorf("%s: the archive contains no readable media files; %s", entries[0].Root, format.HEICAdvice)
	} else if found := source.Filter(all, (*source.File).IsCloudPlaceholder); found != nil {
		return errors.New(format.PlaceholderWarning(found[0].Name, len(found)))
	} else if found := readOnlyIfUnpacked(skipped, "."); format.MainMediaType(found) != nil {
		return fmt.Errorf("%s: %s", format.SummarizeNames(found[0].Name, len(found)), twoUnderscoresAdvice)
	}
	return nil
}

// readOnlyIfUnpacked returns the skipped entries that would be read in the unpacked directory named common.
func readOnlyIfUnpacked(skipped []source.File, common string) []source.File {
	return source.Filter(skipped, func(f *source.File) bool {
		rel := strings.TrimPrefix(f.Below(), common+"/")
		return (format.IsMediaFile(rel) || format.IsCaption(rel)) && !format.IsSkippedInDirectory(rel) && !isClutter(f)
	})
}

func isClutter(f *source.File) bool { return clutter.Find(f.Below()).Kind != "" }

func warnAboutPlaceholders(ctx context.Context, entries []source.File) {
	if found := source.Filter(entries, (*source.File).IsCloudPlaceholder); found != nil {
		format.Warn(ctx, format.PlaceholderWarning(found[0].Name, len(found)))
	}
}

// warnAboutUndecodedNames warns about names in a code page of Windows. The archive does not say which one it uses.
func warnAboutUndecodedNames(ctx context.Context, entries []source.File) {
	if found := source.Filter(entries, func(f *source.File) bool { return !utf8.ValidString(f.Below()) }); found != nil {
		format.Warn(ctx, fmt.Sprintf("%s: some names are not UTF-8 (%s), so class names may be garbled, and classes may be merged; %s",
			found[0].Root, format.SummarizeNames(fmt.Sprintf("%+q", found[0].Below()), len(found)), unzipWithEncodingAdvice))
	}
}

// warnIfUnpackedDiffers warns about clutter that is read, and about files that only one of an archive and its unpacked
// copy would read. skipped lists the entries that archives skip. common is the directory that contains all of d.Files.
func (d *folder) warnIfUnpackedDiffers(ctx context.Context, skipped []source.File, common string) {
	if found := source.Filter(d.Files, isClutter); found != nil {
		first := found[0]
		format.Warn(ctx, format.ClutterWarning(first.Name, len(found), clutter.Find(first.Below()), format.IsSkippedInDirectory(first.Below())))
	}
	isHidden := format.MemoizeByDir(func(dir string) bool { return source.IsHidden(dir + "a") })
	if found := source.Filter(d.Files, func(f *source.File) bool { return isHidden(f.Below()) && !isClutter(f) }); found != nil {
		format.Warn(ctx, fmt.Sprintf("%s: a directory whose name begins with an underscore is read in a zip archive, but skipped otherwise, "+
			"so the unpacked archive would give other rows and labels; rename that directory, or remove it from the archive",
			format.SummarizeNames(found[0].Name, len(found))))
	}
	if found := readOnlyIfUnpacked(skipped, common); found != nil {
		format.Warn(ctx, format.SummarizeNames(found[0].Name, len(found))+": "+twoUnderscoresAdvice)
	}
}

// warnAboutSecondCopies warns about entries that are named like a copy of another in the same archive, and have the
// same checksum.
func (d *folder) warnAboutSecondCopies(ctx context.Context) {
	differs := func(p format.FilePair) bool {
		return d.zipEntries[p.Copy.Name].checksum != d.zipEntries[p.Original.Name].checksum
	}
	var copies []*format.SecondCopy
	for rest := format.FilterByName(d.Files, format.MemoizeByExt(format.IsMediaFile)); len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].Root == rest[0].Root {
			n++
		}
		copies, rest = append(copies, format.FindSecondCopies(rest[:n], rest[0].Root+"/")...), rest[n:]
	}
	copies = slices.DeleteFunc(copies, func(c *format.SecondCopy) bool { return slices.ContainsFunc(c.Pairs, differs) })
	if len(copies) > 0 {
		format.Warn(ctx, copies[0].Warning(copies[1:]))
	}
}
