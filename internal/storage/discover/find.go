package discover

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/arrow"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Special values of Options.Split.
const (
	allSplits = "all"
	EveryFile = "*" // ignores splits, dataset cards and transaction logs
)

// Options controls which files under a path are selected. See shards.Options for the fields that are not documented
// here.
type Options struct {
	Split, Config string
	Format        format.Options
	Unread        func(file string) // called for each apparent data file that is not read; must not be nil
	Notes         note.Sink
	Indexing      bool // an index is being built, so row counts in WebDataset shard lists are trusted
	Reading       bool // the data is opened for reading, so SkipBad may cover missing shards
	Verifying     bool // the data is being verified, so the caller reports empty files itself
	SkipBad       int
	Columns       []string
	Streaming     bool   // a stream is being opened; it shuffles files, and counts a missing file as one bad row
	Snapshot      []byte // Found.Snapshot from an earlier search, or nil
}

// describesText reports whether the options say how to read rows from text. A JSON file is then data, even if it
// looks like a list of shards.
func (o Options) describesText() bool { return o.Format.Format+o.Format.Field+o.Format.Orient != "" }

// Found is the result of a search: the files of a dataset, their format and related metadata.
type Found struct {
	Files []source.File // the files to read, including placeholders for missing shards
	// Shards lists the data files in row order if they are all local Arrow files. Otherwise it is nil, and Format is
	// set.
	Shards    []string
	Format    *format.Format
	Classes   []string             // class names in label order; see format.Options
	Required  []string             // columns for which every row must have a file; see format.Options
	Members   []format.MemberRange // the files to read in zip archives; see format.Options
	Manifests manifest.Set
	Unlisted  []Unlisted
	// ArraySplits selects the arrays to read in .npz files; see format.Options.
	ArraySplits []string
	// OtherSamples identifies the rows of a metadata file that belong to other splits; see format.Options.
	OtherSamples []string
	// PartitionTypes holds the types of some Hive partition columns; see format.Options.
	PartitionTypes map[string]string
	// Snapshot lets a later search find the same files.
	Snapshot []byte
	// Index is set if the path refers to an index file. In that case, Snapshot is the only other field that is set.
	Index *index.Index
	// Counts contains the row count of each file, if a manifest or shard list provides it. All files then have the
	// same columns.
	Counts []int
	// Lost lists the files that the path refers to but that do not exist. Each counts as one bad row, so Lost is
	// empty unless SkipBad is set.
	Lost []Lost
	// Card holds the settings of the dataset card that apply to Files.
	Card CardSettings
	// Choice settles the doubts that arise when the files are read.
	Choice format.Choice
	// Doubts contains the error for each doubt that would make opening the dataset fail. It is set only if Options.Verifying is.
	Doubts []error
}

// Lost describes a file that was expected in a listing but does not exist.
type Lost struct {
	Name string
	Err  error
}

// Find returns the files of the dataset at the path name, for the config and split selected by opts.
func Find(ctx context.Context, name string, opts Options) (*Found, error) {
	s, all, err := runSearch(ctx, name, opts, false)
	if err != nil {
		return nil, err
	}
	if err := s.recorder.recordResult(all[0], opts); err != nil {
		return nil, err
	}
	return all[0], nil
}

// FindAll is like Find, but returns one result per config, covering all splits, unless opts selects a config or
// split. Each file appears in at most one result.
func FindAll(ctx context.Context, name string, opts Options) ([]*Found, error) {
	_, all, err := runSearch(ctx, name, opts, true)
	return all, err
}

// runSearch implements Find and FindAll. It reports a storage failure that the search has otherwise passed over.
func runSearch(ctx context.Context, name string, opts Options, allConfigs bool) (s *search, all []*Found, err error) {
	var failures failureLog
	watched := failures.watch(ctx)
	if s, err = startSearch(watched, name, opts); err == nil {
		s.failures = &failures
		all, err = s.find(watched, allConfigs)
		err = s.explainByAbsentFiles(err)
	}
	switch unreported := failures.unreported(s, err); {
	case len(unreported) == 0:
	case err != nil: // the failure may be the true cause
		return nil, nil, fmt.Errorf("%w (this may be due to an earlier error: %w)", err, unreported[0].err)
	case len(all) > 0:
		err = s.reportFailures(all[0], unreported)
	}
	return s, all, err
}

func (s *search) find(ctx context.Context, allConfigs bool) (all []*Found, err error) {
	if found, err := s.tryOpenIndex(ctx); err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	} else if found != nil {
		return []*Found{found}, nil
	}
	configs := []config{{Name: "default", files: s.files}}
	if s.Split != EveryFile || s.Config != "" {
		if configs, err = s.loadConfigs(ctx); err != nil {
			return nil, err
		}
	}
	s.unread = append(slices.Clip(s.files), s.hidden...)
	if len(configs) == 1 {
		s.unread = filelist.Subtract(s.unread, configs[0].files)
	} else {
		inConfig := map[string]bool{}
		for _, c := range configs {
			filelist.AddNames(inConfig, c.files)
		}
		s.unread = filelist.ExcludeNames(s.unread, inConfig)
	}
	if !allConfigs || s.Config != "" || s.Split != "" {
		c, err := s.selectConfig(configs)
		if err != nil {
			return nil, err
		}
		configs = []config{c}
	}
	if allConfigs && s.Split == "" {
		s.Split = allSplits
	}
	s.recordUnpulledDVCTargets(ctx, configs)
	var seen map[string]bool
	if len(configs) > 1 {
		seen = map[string]bool{}
	}
	for _, c := range configs {
		d, err := s.findInConfig(ctx, c, seen)
		if err != nil {
			return nil, err
		} else if d != nil {
			all = append(all, d)
		}
	}
	s.reportUnread(ctx, all)
	if len(all) == 0 {
		return nil, nil
	}
	return all, s.settleDoubts(all[0])
}

// splitsOfConfig groups the files of c by split. It uses the splits declared in the dataset card, if any, and
// otherwise infers them from the file names.
func (s *search) splitsOfConfig(ctx context.Context, c config) (splitFiles, error) {
	whole := splitFiles{"train": c.files}
	switch root := s.files[0].Root; {
	case s.Split == EveryFile:
		return whole, nil
	case c.splits != nil:
		return c.splits, nil
	case s.isDir && s.Split == "" && s.common.Manifests.ByDir[root] != nil: // a manifest describes a single table
		return whole, nil
	case s.isDir && s.Split == "" && c.Dir == "" && !source.IsRemote(root) && s.unpacking == nil:
		if names, err := listHuggingFaceShards(root); names != nil || err != nil {
			return whole, err
		}
	}
	return s.inferSplits(ctx, c.files, cmp.Or(c.Dir, s.ordinaryWrapper()))
}

// findInConfig selects the files to read from config c, detects their format and validates them. seen, if not nil, is
// the set of files selected for earlier configs: those files are skipped, and the new ones are added to it. The
// result is nil if no new data files remain.
func (s *search) findInConfig(ctx context.Context, c config, seen map[string]bool) (*Found, error) {
	s.warnEmptySplits(c)
	splits, err := s.splitsOfConfig(ctx, c)
	chosen := c.files
	if err == nil && s.Split != EveryFile {
		chosen, err = s.selectSplits(splits)
	}
	var unknownSplit error
	if err != nil && s.mayHaveSplitsInside(ctx, splits) {
		chosen, unknownSplit, err = splits.concat(splits.names()), err, nil
	}
	chosen = filelist.ExcludeNames(chosen, seen)
	if err != nil || len(seen) > 0 && !slices.ContainsFunc(chosen, isData) {
		return nil, err
	}
	if err := s.doubtEnergonSplits(ctx, chosen); err != nil {
		return nil, err
	}
	if seen != nil {
		filelist.AddNames(seen, chosen)
	}
	d := s.common
	chosen = s.addSharedMetadata(ctx, &d, chosen, c.files, splits)
	d.Files, d.Manifests.FullDirs = chosen, map[string]bool{}
	d.Choice = s.newChoice(splits, chosen)
	allSelected := len(chosen) == len(s.files)
	if s.Format.Format != "" {
		chosen = s.excludeAuxiliaryMatches(chosen)
	} else if err := d.findShards(ctx, allSelected && (s.Split == "" || s.Split == EveryFile)); err != nil {
		return nil, err
	}
	if d.Shards != nil {
		shards := map[string]bool{}
		for _, name := range d.Shards {
			shards[name] = true
		}
		d.Files = slices.DeleteFunc(slices.Clone(chosen), func(f source.File) bool { return !shards[f.Name] })
	} else if d.Format, d.Files, err = s.detectFormat(ctx, chosen); err != nil {
		return nil, err
	}
	foreign, err := s.excludeForeign(ctx, &d, chosen)
	if err != nil {
		return nil, err
	}
	s.updateUnread(c, splits, chosen, d.Files)
	if foreign != nil {
		s.unread = filelist.Subtract(s.unread, foreign)
	}
	s.checkTableLogs(ctx, d.Files)
	s.checkPartialConversion(d.Files)
	f := cmp.Or(d.Format, arrow.Format)
	d.Choice.HasArchives = f.Archive || f.ZippedFolder
	if d.Card, err = s.settingsOf(ctx, c, f, d.Files); err != nil {
		return nil, err
	}
	if err := s.checkPlainTextOptions(ctx, f, d.Files); err != nil {
		return nil, err
	}
	if err := s.checkSplitColumn(ctx, &d, f, c, splits); err != nil {
		return nil, err
	}
	f.WarnUnused(s.Notes, s.Format, d.Files)
	isOrderedByName := !f.Folder && !f.HasManifest && !s.Streaming
	if isOrderedByName && !containsOnlyResults(d.Files) { // the order of a job's results has no meaning
		warnNonNumericOrder(s.Notes, d.Files)
	}
	s.checkCopies(ctx, &d, f)
	s.noteSkippedClutter(c, f, d.Files)
	if i := slices.IndexFunc(d.Files, source.File.IsBehindMarker); i >= 0 {
		s.Notes.Correct(correction.EmptyObject.With(d.Files[i].Root))
	}
	s.checkAbsentFiles(c, f, d.Files)
	s.checkUnfinishedJobs(ctx, d.Files)
	s.checkNumbering(c, f, d.Files)
	if !s.Verifying {
		s.checkEmptyFiles(&d, f)
	} else {
		s.warnNumberingGaps(f, d.Files)
	}
	if err := s.addBrokenLinks(&d, f); err != nil {
		return nil, err
	}
	if err := s.addMissingShards(&d); err != nil {
		return nil, err
	}
	if !f.Folder {
		d.PartitionTypes = s.partitionTypes(d.Files, c.files)
	}
	d.Counts = s.knownRowCounts(ctx, &d, f)
	mayHaveMetadata := f.ZippedFolder || f.Folder && folder.HasMetadata(d.Files)
	if mayHaveMetadata && s.SkipBad > 0 {
		d.Required = slices.Sorted(slices.Values(s.Columns))
	}
	if f.ZippedFolder {
		return &d, s.selectMembers(ctx, &d, splits, unknownSplit)
	}
	if f.ZippedArrays {
		if err := s.selectArrays(ctx, &d, unknownSplit); err != nil {
			return nil, err
		}
	}
	if f.Folder {
		s.assignClasses(ctx, &d, splits, c.Dir)
		if err := s.checkLabelsOfList(ctx, &d); err != nil {
			return nil, err
		}
	}
	if s.Split == EveryFile {
		return &d, nil
	}
	s.doubtMasks(&d)
	s.doubtOmittedFiles(&d, f, chosen)
	if !f.Folder {
		s.doubtCompanions(d.Files, c.files)
		s.doubtOutsidePaths(ctx, &d)
		s.doubtHiddenMedia(ctx, f, d.Files, chosen)
	}
	return &d, nil
}

// updateUnread updates s.unread with the files of c that are neither read nor part of an unselected split. selected
// contains the files of the selected splits, and read is the subset that will actually be read.
func (s *search) updateUnread(c config, splits splitFiles, selected, read []source.File) {
	unread := filelist.Subtract(c.files, read)
	for _, files := range splits {
		if len(unread) > 0 {
			unread = filelist.Subtract(unread, filelist.Subtract(files, selected))
		}
	}
	s.unread = slices.Concat(filelist.Subtract(s.unread, c.files), unread)
}
