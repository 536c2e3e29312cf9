package discover

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/arrow"
	"github.com/shardfeed/shardfeed/shards/internal/format/folder"
	"github.com/shardfeed/shardfeed/shards/internal/index"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Values of Options.Split that name no split.
const (
	allSplits = "all"
	EveryFile = "*" // ignores splits, cards and logs
)

// Options choose among the files of a path. shards.Options describes them.
type Options struct {
	Split, Config string
	Format        format.Options
	Unread        func(file string) // must not be nil
	Indexing      bool              // whether an index is being made, which trusts the lists of wids
	Reading       bool              // whether a table is being opened, which can do without SkipBad rows of lost shards
	Verifying     bool              // whether the caller reports the files that IsEmptied detects
	SkipBad       int
	Columns       []string
	Streaming     bool   // whether a stream is being opened, which shuffles the files, and counts a lost one as one row
	Snapshot      []byte // of an earlier search, or nil
}

// Found is the files of a data set.
type Found struct {
	Files []source.File // that are read, with stand-ins for lost shards: see source.Absent
	// Shards has the files with the rows, in order, if all are local Arrow files.
	// Otherwise it is nil, and Format is set.
	Shards   []string
	Format   *format.Format
	Classes  []string // see format.Options
	Required []string // see format.Options
	Indexes  manifest.Set
	Unlisted []Unlisted
	// OldRows says how to get the rows that the first release read, if they may differ.
	OldRows []string
	// Snapshot lets a later search find the same files.
	Snapshot []byte
	// Index is set if the path names an index. The only other field that is set then is Snapshot.
	Index *index.Index
	// Counts has the rows of each file, if a list beside them tells. They have the same columns.
	Counts []int
	// Lost has the files that the path names and that don't exist. Each is one bad row, so there
	// are none without SkipBad.
	Lost []Lost
	// Numbering has the warnings about numbered shards, for an index to store: see index.Index.
	Numbering []string
}

// Lost is a file that listing hasn't found.
type Lost struct {
	Name string
	Err  error
}

// Find lists the files of a data set.
func Find(ctx context.Context, name string, opts Options) (*Found, error) {
	s, err := list(ctx, name, opts)
	if err != nil {
		return nil, err
	}
	all, err := s.find(ctx, false)
	if err != nil {
		return nil, err
	}
	if err := s.recorder.found(all[0], opts); err != nil {
		return nil, err
	}
	return all[0], nil
}

// FindAll is Find for each config and all splits, unless the options choose. No file comes twice.
func FindAll(ctx context.Context, name string, opts Options) ([]*Found, error) {
	s, err := list(ctx, name, opts)
	if err != nil {
		return nil, err
	}
	return s.find(ctx, true)
}

func (s *search) find(ctx context.Context, each bool) (all []*Found, err error) {
	if found, err := s.asIndex(ctx); err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	} else if found != nil {
		return []*Found{found}, nil
	}
	s.warnOfEnergon(ctx)
	configs := []config{{Name: "default", files: s.files}}
	if s.Split != EveryFile || s.Config != "" {
		if configs, err = s.configs(ctx); err != nil {
			return nil, err
		}
	}
	s.unread = append(slices.Clip(s.files), s.hidden...)
	if len(configs) == 1 {
		s.unread = minus(s.unread, configs[0].files)
	} else {
		inConfig := map[string]bool{}
		for _, c := range configs {
			addNames(inConfig, c.files)
		}
		s.unread = without(s.unread, inConfig)
	}
	if !each || s.Config != "" || s.Split != "" {
		c, err := s.choose(configs)
		if err != nil {
			return nil, err
		}
		configs = []config{c}
	}
	if each && s.Split == "" {
		s.Split = allSplits
	}
	var seen map[string]bool
	if len(configs) > 1 {
		seen = map[string]bool{}
	}
	for _, c := range configs {
		d, err := s.open(ctx, c, seen)
		if err != nil {
			return nil, err
		} else if d != nil {
			all = append(all, d)
		}
	}
	s.reportUnread(ctx, all)
	return all, nil
}

// splitsOfConfig returns the splits of a config.
func (s *search) splitsOfConfig(ctx context.Context, c config) (splitFiles, error) {
	whole := splitFiles{"train": c.files}
	switch root := s.files[0].Root; {
	case s.Split == EveryFile:
		return whole, nil
	case c.splits != nil:
		return c.splits, nil
	case s.dir && s.Split == "" && s.common.Indexes.ByDir[root] != nil: // it lists one table
		return whole, nil
	case s.dir && s.Split == "" && c.Dir == "" && !source.IsRemote(root):
		if names, err := savedByDatasets(root); names != nil || err != nil {
			return whole, err
		}
	}
	return s.infer(ctx, c.files, c.Dir)
}

// open returns the files of a config that are read and not yet seen, or nil if there are none.
func (s *search) open(ctx context.Context, c config, seen map[string]bool) (*Found, error) {
	s.warnIgnored(ctx, c)
	splits, err := s.splitsOfConfig(ctx, c)
	chosen := c.files
	if err == nil && s.Split != EveryFile {
		chosen, err = s.pick(ctx, splits)
	}
	if chosen = without(chosen, seen); err != nil || len(seen) > 0 && !slices.ContainsFunc(chosen, isData) {
		return nil, err
	}
	if seen != nil {
		addNames(seen, chosen)
	}
	d := s.common
	d.Files, d.Indexes.Whole = chosen, map[string]bool{}
	complete := len(chosen) == len(s.files)
	if err := d.findShards(ctx, complete && (s.Split == "" || s.Split == EveryFile)); err != nil {
		return nil, err
	}
	if d.Shards != nil {
		shards := map[string]bool{}
		for _, name := range d.Shards {
			shards[name] = true
		}
		d.Files = slices.DeleteFunc(slices.Clone(chosen), func(f source.File) bool { return !shards[f.Name] })
	} else if d.Format, d.Files, err = s.formatOf(ctx, chosen); err != nil {
		return nil, err
	}
	s.markRead(c, splits, chosen, d.Files)
	f := cmp.Or(d.Format, arrow.Format)
	if err := s.checkForeign(ctx, f, d.Files); err != nil {
		return nil, err
	}
	f.WarnUnused(ctx, s.Format)
	if !f.Folder && !f.Listed && !s.Streaming {
		warnOfOrder(ctx, d.Files)
	}
	s.warnOfCopies(ctx, f, d.Files)
	d.Numbering = s.checkNumbering(c, f, d.Files)
	s.warnOfNumbering(ctx, d.Numbering)
	if !s.Verifying {
		warnOfEmptied(ctx, d.Files)
	} else {
		s.warnOfGaps(ctx, f, d.Files)
	}
	if err := s.addBrokenLinks(&d, f); err != nil {
		return nil, err
	}
	if err := s.keepLost(&d); err != nil {
		return nil, err
	}
	d.Counts = s.counts(ctx, &d, f)
	mayHaveMetadata := f.ArchiveClasses != nil || f.Folder && folder.HasMetadata(d.Files)
	if mayHaveMetadata && s.SkipBad > 0 {
		d.Required = slices.Sorted(slices.Values(s.Columns))
	}
	d.OldRows = s.oldRows(f, complete)
	if s.Split == EveryFile {
		return &d, nil
	}
	if f.Folder {
		s.classify(ctx, &d, splits, c.Dir)
		s.warnOfNestedMasks(ctx, &d)
		warnOfRawText(ctx, d.Files[0])
	}
	if f.ArchiveClasses != nil {
		s.warnOfArchiveClasses(ctx, &d, splits)
	}
	return &d, s.checkLogs(ctx, &d)
}

// markRead records which files of a config need no warning: those that are read, and those of
// the other splits.
func (s *search) markRead(c config, splits splitFiles, chosen, read []source.File) {
	unread := minus(c.files, read)
	for _, files := range splits {
		if len(unread) > 0 {
			unread = minus(unread, minus(files, chosen))
		}
	}
	s.unread = slices.Concat(minus(s.unread, c.files), unread)
}

// oldRows returns Found.OldRows for a format. complete says whether all files were chosen.
func (s *search) oldRows(f *format.Format, complete bool) (ways []string) {
	if strings.Contains(s.pattern, "**") {
		ways = append(ways, fmt.Sprintf("open '%s'", strings.ReplaceAll(s.path, "**", "*")))
	}
	if s.Split != EveryFile && (!complete || s.Split != "" || f.Listed) {
		way := fmt.Sprintf("set Options.Split to %q", EveryFile)
		if s.Config != "" {
			way += " without Options.Config"
		}
		ways = append(ways, way)
	}
	if f.OldRows == nil {
		return ways
	}
	if way := f.OldRows(s.Format, source.Filter(s.files, func(f *source.File) bool { return isData(*f) })); way != "" {
		ways = append(ways, way)
	}
	return ways
}
