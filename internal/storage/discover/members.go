package discover

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/clutter"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/array"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// An archiveGroup is a set of zip archives whose members are searched as one directory. Members of different archives that
// have the same path are selected together.
type archiveGroup struct {
	split    string
	archives []*folder.Archive

	// The following fields are set by search.
	root      string // the name of the directory
	found     *Found // the selected members, or nil if the archives contain no media files
	hasOthers bool   // whether there are samples in splits that are not selected
}

// An unpacking describes the directory that the advice about an archive's members refers to.
type unpacking struct {
	dir   string
	outer format.Choice // how the archives themselves were chosen
}

// search selects the members in split, with the options of outer. If isSplitByName is set, the archives are already those
// of that split, so it applies to the members only if they have several splits.
func (g *archiveGroup) search(ctx context.Context, outer *search, split string, isSplitByName bool, choice format.Choice) error {
	listing, err := g.list()
	if err != nil {
		return fault.MarkUnreadable(fmt.Errorf("shards: %w", err))
	}
	files := source.Filter(listing, func(f *source.File) bool { return !f.Hidden })
	if format.MainMediaType(files) == nil {
		return explainMissingMedia(g.root, listing)
	}
	try := func(split string) error {
		s := newSearch(g.root, files)
		s.Options = Options{Split: split, Unread: outer.Unread, Verifying: outer.Verifying, Streaming: outer.Streaming}
		s.common.Manifests, s.unpacking = manifest.NewSet(), &unpacking{format.TrimExt(strings.Replace(g.root, "*", "unpacked", 1)), choice}
		s.hidden = source.Filter(listing, func(f *source.File) bool { return f.Hidden && !f.IsCloudPlaceholder() })
		s.recordPlaceholders(source.Filter(listing, (*source.File).IsCloudPlaceholder))
		var collected func() []note.Note
		s.Notes, collected = outer.Notes.Collect()
		found, err := s.find(ctx, false)
		if err != nil {
			return err
		}
		g.found = found[0]
		for _, n := range collected() {
			// selectMembers itself compares the rows with those of v0.12.0.
			if n.Kind != note.KindCorrection || n.Correction.LastWrong > correction.V12 {
				outer.Notes.Add(n)
			}
		}
		return nil
	}
	g.warnCodePage(outer.Notes)
	firstTry := split
	if isSplitByName && split != allSplits && split != EveryFile {
		firstTry = ""
	}
	err = try(firstTry)
	if ambiguous, ok := errors.AsType[*SplitError](err); ok && firstTry != split {
		err = try(split)
	} else if ok { // no path leads into an archive
		ambiguous.Path = outer.path
		for name := range ambiguous.Splits {
			ambiguous.Splits[name] = outer.path
		}
	}
	if err == nil {
		g.hasOthers = len(g.found.Format.RowFiles(g.found.Files)) < len(g.found.Format.RowFiles(files))
	}
	return err
}

// list sets g.root, and returns the listing of that directory. Dataset cards are omitted, because they describe the
// repository that an archive was made from, and Options.Config selects among archives.
func (g *archiveGroup) list() ([]source.File, error) {
	type location struct {
		archive *folder.Archive
		member  folder.Member
	}
	names := make([]string, len(g.archives))
	for i, a := range g.archives {
		names[i] = cleanPath(a.File.Name)
	}
	if g.root = names[0]; len(names) > 1 {
		g.root = slashpath.CommonDir(names) + "*.zip"
	}
	var members []source.File
	locations := map[string]location{}
	for _, a := range g.archives {
		if i := slices.IndexFunc(a.BrokenLinks, isListedAsData); i >= 0 {
			return nil, fmt.Errorf("%s: the target of the symbolic link %s is not in the archive; "+
				"remove the link, or create the archive again with the files that its links refer to, as zip does without -y", a.File.Name, a.BrokenLinks[i])
		}
		for _, m := range a.Members {
			name := g.root + "/" + m.Path
			if _, ok := locations[name]; !ok && m.Path != "README.md" {
				locations[name] = location{a, m}
				members = append(members, source.File{Name: name, Size: m.Size, Tag: strconv.FormatUint(uint64(m.Checksum), 16)})
			}
		}
	}
	read := func(ctx context.Context, f source.File) ([]byte, error) {
		at := locations[f.Name]
		return at.archive.Read(ctx, at.member)
	}
	return source.ListMembers(g.root, source.Sorted(members), format.MemoizeByExt(format.IsMediaFile), read), nil
}

// ordinaryWrapper returns the directory that wraps all samples of an archive, if its name has a validation or test keyword
// among other words, like dev_photos/. That is the name of the dataset, unless Options.Split asks for the keyword. A name
// such as test_images/ remains a split.
func (s *search) ordinaryWrapper() string {
	if s.unpacking == nil {
		return ""
	}
	samples := format.FilterByName(s.files, format.MemoizeByExt(format.IsMediaFile))
	if len(samples) == 0 {
		return ""
	}
	common := slashpath.CommonDir([]string{s.relPath(samples[0]), s.relPath(samples[len(samples)-1])}) // the files are sorted
	wrapper, end := "", 0
	for name := range strings.SplitSeq(common, "/") {
		split := splitOfDir(name)
		if splitname.IsHeldOut(name) || split == "train" || split != "" && splitname.Has(s.Split, split) {
			break
		} else if end += len(name) + 1; split != "" {
			wrapper = common[:end]
		}
	}
	return wrapper
}

// isListedAsData reports whether a file at the relative path rel would be listed as data.
func isListedAsData(rel string) bool {
	return !source.IsHidden(rel) && !clutter.Find(rel).IsSkipped() && isData(source.File{Name: rel, Size: 1})
}

// explainMissingMedia returns an error if the listing of the archive root shows why it has no media files.
func explainMissingMedia(root string, listing []source.File) error {
	if format.FilterByName(listing, array.NPY.HasSuffix) != nil {
		return nil
	} else if format.HasHEIC(listing) {
		return fmt.Errorf("shards: %s: the archive contains no readable media files; %s", root, format.HEICAdvice)
	} else if found := source.Filter(listing, (*source.File).IsCloudPlaceholder); found != nil {
		return fmt.Errorf("shards: %s contains no media files: %s is %s; download the files, and create the archive again",
			root, found[0].Name, clutter.Placeholder)
	}
	return nil
}

// warnCodePage warns if the archives do not say how their names are encoded. The rows and labels are right anyway.
func (g *archiveGroup) warnCodePage(notes note.Sink) {
	for _, a := range g.archives {
		if i := slices.IndexFunc(a.Members, func(m folder.Member) bool { return m.HasCodePage && isListedAsData(m.Path) }); i >= 0 {
			notes.Warn(a.CodePageWarning(a.Members[i]))
			return
		}
	}
}

// adviseUnpacking adapts the doubts of a search over an archive's members, which no path can select or change.
func (s *search) adviseUnpacking(d *Found) {
	unpacked := strings.NewReplacer(s.path, s.unpacking.dir).Replace
	for i, doubt := range s.doubts {
		s.doubts[i].InArchive = true
		s.doubts[i].Advice = fmt.Sprintf("first unpack the archive into %s, and use that directory in its place; %s", s.unpacking.dir, unpacked(doubt.Advice))
	}
	if exactPath := d.Choice.ExactPath; exactPath != nil && len(s.files) > len(d.Files) {
		d.Choice.ExactPath = func() string { return unpacked(exactPath()) }
	} else {
		d.Choice.ExactPath = s.unpacking.outer.ExactPath
	}
}

// mayHaveClasses reports whether the selected samples may be labeled by their directories.
func (g *archiveGroup) mayHaveClasses() bool {
	isNested := func(f source.File) bool { return strings.Contains(f.Name[len(g.root)+1:], "/") }
	return !folder.HasMetadata(g.found.Files) && slices.ContainsFunc(g.found.Files, isNested)
}

// findClasses adds the classes of the selected samples to classes. known contains the training classes.
//
// Archives are usually made of a directory, which then wraps all of their members. It is not a class, unless it is known.
func (g *archiveGroup) findClasses(known, classes map[string]bool) {
	if folder.HasMetadata(g.found.Files) {
		return
	}
	samples := g.found.Format.RowFiles(g.found.Files)
	root := samples[0].Root
	if !g.hasOthers && !slices.ContainsFunc(samples, func(f source.File) bool { return f.Root != root }) {
		wrapper := g.root
		for name := range strings.SplitSeq(slashpath.CommonDir(namesOf(samples))[len(g.root)+1:], "/") {
			if name == "" || hasInAnyForm(known, name) {
				break
			}
			wrapper += "/" + name
		}
		if wrapper != root {
			g.found.Files, g.found.Classes = slices.Clone(g.found.Files), nil
			for i := range g.found.Files {
				g.found.Files[i].Root = wrapper
			}
			samples = g.found.Format.RowFiles(g.found.Files)
		}
	}
	for _, f := range samples {
		if class, _, ok := strings.Cut(f.Below(), "/"); ok {
			classes[class] = true
		}
	}
}

// appendRanges appends the selected members to ranges. all contains the archives of every group.
func (g *archiveGroup) appendRanges(ranges []format.MemberRange, all []*folder.Archive) []format.MemberRange {
	depths := map[string]int{} // by directory, since captions have the root of their samples
	for _, f := range g.found.Format.RowFiles(g.found.Files) {
		dir, _ := path.Split(f.Name)
		depths[dir] = strings.Count(f.Root[len(g.root):], "/")
	}
	positions := make(map[string]int, len(g.found.Files))
	for i, f := range g.found.Files {
		positions[f.Name[len(g.root)+1:]] = i
	}
	type selection struct{ member, position int }
	for _, a := range g.archives {
		var selected []selection
		for i, m := range a.Members {
			if position, ok := positions[m.Path]; ok {
				selected = append(selected, selection{i, position})
			}
		}
		slices.SortFunc(selected, func(a, b selection) int { return a.position - b.position }) // splits are concatenated in their own order
		archive := slices.Index(all, a)
		for _, m := range selected {
			dir, _ := path.Split(g.found.Files[m.position].Name)
			next := format.MemberRange{Archive: archive, First: m.member, Count: 1, Depth: depths[dir]}
			if n := len(ranges); n > 0 && ranges[n-1].Precedes(next) {
				ranges[n-1].Count++
			} else {
				ranges = append(ranges, next)
			}
		}
	}
	return ranges
}
