package discover

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/clutter"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// An absentFile is a file or directory that the listing shows a trace of, but that cannot be read. For example, a cloud
// drive has left only a placeholder.
type absentFile struct {
	name          string
	isDir         bool
	cause, advice string
}

// recordPlaceholders records the files that a cloud drive's placeholders stand for.
func (s *search) recordPlaceholders(placeholders []source.File) {
	for _, f := range placeholders {
		target, ok := clutter.ICloudTarget(f.Name)
		if !ok {
			target = format.TrimExt(f.Name)
		}
		if s.lacksData(target) {
			s.absent = append(s.absent, absentFile{
				name:   target,
				cause:  fmt.Sprintf("%s is %s", f.Name, clutter.Placeholder),
				advice: "download the files that the placeholders stand for",
			})
		}
	}
}

// recordUncleanKeys records the objects that the listing skips, because their keys are not normalized paths.
func (s *search) recordUncleanKeys(objects []source.File) {
	for _, f := range objects {
		cause, advice := source.DescribeUncleanKey(f.Name)
		s.absent = append(s.absent, absentFile{name: f.Name, isDir: strings.HasSuffix(f.Name, "/"), cause: cause, advice: advice})
	}
}

// lacksData reports whether the path name may refer to data, but is neither a listed file nor a directory of listed
// files.
func (s *search) lacksData(name string) bool {
	base := path.Base(name)
	if format.IsAuxiliary(base) || source.IsAuxiliary(base) || clutter.Find(base).IsSkipped() {
		return false
	}
	for _, files := range [][]source.File{s.files, s.hidden} {
		same := filelist.WithPrefix(files, name)
		if same != nil && same[0].Name == name || filelist.WithPrefix(same, name+"/") != nil {
			return false
		}
	}
	return true
}

// checkAbsentFiles raises a doubt if an absent file would have been read along with the selected files of config c.
func (s *search) checkAbsentFiles(c config, f *format.Format, selected []source.File) {
	if len(s.absent) == 0 {
		return
	}
	exts := extsOf(selected)
	inCard := slices.DeleteFunc(c.splitMatchers(), func(matches matcher) bool {
		return !slices.ContainsFunc(selected, func(f source.File) bool { return matches(s.relPath(f)) })
	})
	isInNamedSplit := len(splitsInName(strings.TrimPrefix(s.relPath(selected[0]), c.Dir))) > 0
	var lacking []absentFile
	for _, a := range s.absent {
		rel, ext := s.relPath(source.File{Name: a.name}), format.Ext(a.name)
		mayBeDir := a.isDir || ext == ""
		// Beside other data, a file of another type is more likely a model, or the archive that the data came from.
		isSameKind := mayBeDir || exts[ext] || f.Folder && format.IsMediaFile(a.name) && f.HasRows(a.name)
		isSelected := s.maySelect(rel, []config{c})
		switch {
		case mayBeDir:
		case c.splits != nil && len(inCard) > 0:
			isSelected = anyMatches(inCard, trimRoot(rel))
		case isInNamedSplit && s.Split != "" && splitsInName(rel) == nil: // it belongs to no split
			isSelected = false
		}
		if isSameKind && isSelected {
			lacking = append(lacking, a)
		}
	}
	if lacking == nil {
		return
	}
	doubt := note.Doubt{Cause: lacking[0].cause + ", so rows would be missing", Advice: lacking[0].advice}
	if len(lacking) > 1 {
		for _, a := range lacking {
			doubt.Files = append(doubt.Files, a.name)
		}
	}
	s.doubt(doubt)
}

// maySelect reports whether the file or directory at the relative path rel may belong to the selected splits of configs.
func (s *search) maySelect(rel string, configs []config) bool {
	if !slices.ContainsFunc(configs, func(c config) bool { return strings.HasPrefix(rel+"/", c.Dir) }) {
		return false
	}
	if slices.Contains([]string{"", allSplits, EveryFile}, s.Split) {
		return true
	}
	for element := range strings.SplitSeq(strings.TrimPrefix(rel, configs[0].Dir), "/") {
		if splits := splitsInName(element); splits != nil { // the outermost keyword decides
			return slices.ContainsFunc(splitsInName(s.Split), func(split string) bool { return slices.Contains(splits, split) })
		}
	}
	return true
}

// explainByAbsentFiles adds an absent file to the error of a search that has found no files to read.
func (s *search) explainByAbsentFiles(err error) error {
	if err == nil || len(s.absent) == 0 || errors.Is(err, format.ErrDoubt) {
		return err
	}
	return fmt.Errorf("%w (note that %s; %s)", err, s.absent[0].cause, s.absent[0].advice)
}
