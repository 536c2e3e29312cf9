package verify

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/retype"
	"github.com/shardfeed/shardfeed/internal/storage/index"
)

// verifyIndex reads every data file listed in the index x, and checks that it matches the index.
func verifyIndex(ctx context.Context, path string, x *index.Index, opts storage.Options, decode func([]byte) error, report func(Problem)) (Totals, error) {
	o, err := storage.CacheOptionsForIndex(path, x, opts, retype.Options{})
	if err != nil {
		return Totals{}, err
	}
	opts.WarnAboutIndexOptions(ctx, path, x)
	if x.Outdated.IsUnchecked {
		return verifyUncheckedIndex(ctx, path, x, o, decode, report)
	}
	ctx, parts, err := cache.IndexedParts(ctx, path, x, o)
	if err != nil {
		return Totals{}, err
	}
	v := newVerifier(len(x.Files.Names), report)
	v.verifyParts(ctx, x.Located.Dir(), parts, o.Format.Choice, decode)
	return v.Totals, nil
}

// correctionErrors returns an error for each correction among the warnings about the files of an old index.
func correctionErrors(warnings []string) (reasons []error) {
	for _, warning := range warnings {
		if reason, ok := format.CutCorrection(warning); ok {
			reasons = append(reasons, errors.New("the index has wrong rows or labels: "+reason))
		}
	}
	return reasons
}
