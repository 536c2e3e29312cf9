package verify

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/format/retype"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// verifyIndex reads every data file listed in the index x, and checks that it matches the index.
func verifyIndex(ctx context.Context, path string, x *index.Index, opts storage.Options, decode func([]byte) error, report func(Problem)) (Totals, error) {
	o, err := storage.CacheOptionsForIndex(path, x, opts, retype.Options{})
	if err != nil {
		return Totals{}, err
	}
	opts.WarnAboutIndexOptions(path, x)
	if x.Outdated.IsUnchecked {
		return verifyUncheckedIndex(ctx, opts.Notes, path, x, o, decode, report)
	}
	ctx, parts, err := cache.IndexedParts(ctx, path, x, o)
	if err != nil {
		return Totals{}, err
	}
	v := newVerifier(len(x.Files.Names), report)
	v.verifyParts(ctx, opts.Notes, x.Located.Dir(), parts, o.Format.Choice, decode)
	return v.Totals, nil
}

// correctionErrors returns an error for each correction among the notes about the files of an old index.
func correctionErrors(notes []note.Note) (reasons []error) {
	for _, c := range note.Corrections(notes) {
		reasons = append(reasons, errors.New("the index has wrong rows or labels: "+c.String()))
	}
	return reasons
}
