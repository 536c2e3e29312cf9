package discover

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/array"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// isData reports whether f looks like a data file: it is not empty, and is not a manifest, documentation or an
// auxiliary file.
func isData(f source.File) bool {
	name := filepath.Base(f.Name)
	return f.Size != 0 && name != "index.json" && !format.IsAuxiliary(name) && !source.IsAuxiliary(name)
}

// displayExt returns the extension of name for use in a warning, such as ".csv" or ".csv.gz".
func displayExt(name string) string {
	name = strings.ToLower(filepath.Base(name))
	ending := path.Ext(name)
	if slices.Contains(compressionExts, ending) {
		ending = path.Ext(strings.TrimSuffix(name, ending)) + ending
	}
	return cmp.Or(ending, "without an extension")
}

// reportUnread warns about files that look like data but are not read, and passes each to Options.Unread. Files that
// belong to another split or config are not reported.
func (s *search) reportUnread(ctx context.Context, found []*Found) {
	if len(found) > 0 && !s.Verifying && slices.ContainsFunc(s.doubts, func(d note.Doubt) bool { return found[0].Choice.Check(d) != nil }) {
		return // the search ends in an error
	}
	var names []string
	var files []source.File
	counts := map[string]int{}
	unread := filelist.AddNames(nil, s.unread)
	isUnread := func(f *source.File) bool { return unread[f.Name] }
	areNamed := s.isExplicitFileList()
	for _, f := range slices.Concat(source.Filter(s.files, isUnread), source.Filter(s.hidden, isUnread)) {
		isRequested := areNamed && f.Size != 0 && filepath.Base(f.Name) != "index.json"
		mayBeData := isRequested || (isData(f) || IsUnexpectedlyEmpty(f)) && s.findClutter(&f).Kind == ""
		// .idx files hold offsets into token or tar files
		if mayBeData && path.Ext(f.Name) != ".idx" {
			names = append(names, f.Name)
			files = append(files, f)
			counts[displayExt(f.Name)]++
		}
	}
	if names != nil {
		endings := slices.SortedFunc(maps.Keys(counts), func(a, b string) int { return cmp.Or(counts[b]-counts[a], cmp.Compare(a, b)) })
		for i, ending := range endings {
			endings[i] = fmt.Sprint(counts[ending], " ", ending)
		}
		if len(endings) > 20 {
			endings = append(endings[:20], "others")
		}
		advice := "run shardfeed inspect to list them, or specify them in the path to read them"
		if s.unpacking != nil {
			advice = "only media files are read from an archive, so unpack it to read the others"
		} else if areNamed {
			advice = "their names or extensions do not match the format of the other files; " +
				"set Options.Format if all are text files of one format, or else rename them or open them separately"
		}
		if len(found) == 1 {
			advice = cmp.Or(folder.AdviceForUnread(files, found[0].Files), advice)
		}
		message := fmt.Sprintf("%s: some files are not read (%s), such as %s; %s", s.path, strings.Join(endings, ", "), names[0], advice)
		if slices.ContainsFunc(names, array.NPY.HasSuffix) && len(found) == 1 && found[0].Format != nil && !found[0].Format.Folder {
			message += "; if the .npy files contain raw tokens, set Options.TokenType"
		}
		local := source.Filter(files, func(f *source.File) bool { return !source.IsRemote(f.Name) })
		pointer := source.CheckForPointers(ctx, local)
		if pointer != nil {
			message += "; " + pointer.Error()
		}
		s.Notes.Warn(message)
	}
	s.common.warnUnlisted(s.Notes)
	for _, u := range s.common.Unlisted {
		names = append(names, u.File)
	}
	for _, name := range names {
		s.Unread(name)
	}
}
