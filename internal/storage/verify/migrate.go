package verify

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// This file verifies the indexes of v0.12.0 and earlier.

// verifyUncheckedIndex is like verifyIndex for an index of v0.12.0 or earlier. It also reports where a new index would differ.
func verifyUncheckedIndex(
	ctx context.Context, notes note.Sink, path string, x *index.Index, o cache.Options, decode func([]byte) error, report func(Problem),
) (Totals, error) {
	// Apply the current rules to the members of archives, and to metadata files.
	o.Format.Choice = format.Choice{EveryFile: x.Options.Split == discover.EveryFile, AllSplits: x.Options.Split == "all"}
	ctx, parts, err := cache.IndexedParts(ctx, path, x, o)
	if err != nil {
		return Totals{}, err
	}
	v := newVerifier(len(x.Files.Names), report)
	quiet, collected := notes.Collect()
	v.verifyParts(ctx, quiet, x.Located.Dir(), parts, o.Format.Choice, decode)
	notes.Add(collected()...)
	reasons := correctionErrors(collected())
	if v.Bad > 0 {
		reasons = append(reasons, errors.New("v0.12.0 or earlier built the index with other rules, which may be the cause of these problems"))
	} else if reasons == nil {
		reasons = recheckIndexedFiles(ctx, notes, x)
	}
	for _, reason := range reasons {
		v.reportBad(path, fmt.Errorf("%w; the index needs to be built again", reason))
	}
	return v.Totals, nil
}

// recheckIndexedFiles applies the current rules for selecting files to an index of v0.12.0 or earlier. It returns the
// reasons why a new index would be refused, or would omit some of the files or label them differently.
func recheckIndexedFiles(ctx context.Context, notes note.Sink, x *index.Index) (reasons []error) {
	numbers := make([]int, x.NumListed())
	for i := range numbers {
		numbers[i] = i
	}
	files, err := x.Located.Files(ctx, numbers)
	if err != nil {
		return []error{err}
	}
	dir := files[0].Root
	isElsewhere := func(f source.File) bool { return f.Root != dir || f.Root == f.Name }
	isOneArchive := len(files) == 1 && all.Lookup(x.Format).ZippedFolder // naming it settles nothing about its members
	if !isOneArchive && slices.ContainsFunc(files, isElsewhere) {        // the index does not record its pattern, so only its warnings can tell
		if x.Options.Split == discover.EveryFile {
			return nil
		}
		for _, warning := range x.Outdated.FileDoubts {
			reasons = append(reasons, errors.New(warning))
		}
		return reasons
	}

	// An index of samples records the parent of their classes, which may lie below the path that it was built from.
	if name := path.Base(dir); x.Options.NoClasses && x.Options.Split != "" && splitname.HasAny(name) && splitname.Topic(name) != "" {
		dir = slashpath.Dir(dir) // the split may have been selected by the name of a class, such as bullet_train
	}
	quiet, collected := notes.Collect()
	opts := discover.Options{Split: x.Options.Split, Config: x.Options.Config, Format: x.Options.Options, Unread: func(string) {}}
	opts.Indexing, opts.SkipBad, opts.Notes = true, x.Options.SkipBad, quiet
	found, err := discover.Find(ctx, dir, opts)
	if err != nil && !errors.Is(err, format.ErrDoubt) && all.Lookup(x.Format).Folder { // dir may lie inside the split
		opts.Split, opts.Config = "", ""
		found, err = discover.Find(ctx, dir, opts)
	}
	if _, hasSplits := errors.AsType[*discover.SplitError](err); hasSplits || fault.KindOf(err) == fault.BadOption {
		return []error{errors.New(strings.TrimPrefix(err.Error(), "shards: "))}
	} else if err != nil { // for example, a web server cannot list a directory
		notes.Warnf("cannot check whether the index has the right files of %s: %v", dir, err)
		return nil
	}
	isSelected := map[string]bool{}
	for _, f := range found.Files {
		isSelected[f.Name] = true
	}
	hasSameFiles := len(found.Files) == len(files) && !slices.ContainsFunc(files, func(f source.File) bool { return !isSelected[f.Name] })
	if hasSameFiles && found.Members == nil && slices.Equal(found.Classes, x.Options.Classes) {
		return nil // any correction concerns files that were added later
	}
	return correctionErrors(collected())
}
