package storage

import (
	"context"
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storage/retype"
)

// verifyIndex reads every data file listed in the index x, and checks that it matches the index.
func verifyIndex(ctx context.Context, path string, x *index.Index, opts Options, decode func([]byte) error, report func(Problem)) (Verified, error) {
	o, err := cacheOptionsForIndex(path, x, opts, retype.Options{})
	if err != nil {
		return Verified{}, err
	}
	opts.warnAboutIndexOptions(ctx, path, x)
	if x.SelectionRevision == 0 { // apply the current rules to the members of archives, and to metadata files
		o.Format.Choice = format.Choice{EveryFile: x.Options.Split == discover.EveryFile, AllSplits: x.Options.Split == "all"}
	}
	ctx, parts, err := cache.IndexedParts(ctx, path, x, o)
	if err != nil {
		return Verified{}, err
	}
	v := newVerifier(len(x.Files.Names), report)
	if x.SelectionRevision > 0 {
		v.verifyParts(ctx, x.Located.Dir(), parts, o.Format.Choice, decode)
		return v.Verified, nil
	}
	quiet, warnings := format.CollectWarnings(ctx)
	v.verifyParts(quiet, x.Located.Dir(), parts, o.Format.Choice, decode)
	for _, warning := range warnings() {
		format.Warn(ctx, warning)
	}
	reasons := correctionErrors(warnings())
	if v.Bad > 0 {
		reasons = append(reasons, errors.New("v0.12.0 or earlier built the index with other rules, which may be the cause of these problems"))
	} else if reasons == nil {
		reasons = recheckIndexedFiles(ctx, x)
	}
	for _, reason := range reasons {
		v.reportBad(path, fmt.Errorf("%w; the index needs to be built again", reason))
	}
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
