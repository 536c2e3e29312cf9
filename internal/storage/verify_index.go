package storage

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/retype"
	"github.com/shardfeed/shardfeed/internal/storage/index"
)

// verifyIndex reads every data file listed in the index x, and checks that it matches the index.
func verifyIndex(ctx context.Context, path string, x *index.Index, opts Options, decode func([]byte) error, report func(Problem)) (Verified, error) {
	o, err := cacheOptionsForIndex(path, x, opts, retype.Options{})
	if err != nil {
		return Verified{}, err
	}
	opts.warnAboutIndexOptions(ctx, path, x)
	if x.Outdated.IsUnchecked {
		return verifyUncheckedIndex(ctx, path, x, o, decode, report)
	}
	ctx, parts, err := cache.IndexedParts(ctx, path, x, o)
	if err != nil {
		return Verified{}, err
	}
	v := newVerifier(len(x.Files.Names), report)
	v.verifyParts(ctx, x.Located.Dir(), parts, o.Format.Choice, decode)
	return v.Verified, nil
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
