package discover

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/shards/internal/discover/filelist"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// warnIfArchiveClassesDiffer warns if the archives in d assign different class indices than the archives of the
// training split.
func (s *search) warnIfArchiveClassesDiffer(ctx context.Context, d *Found, splits splitFiles) {
	training := splits[splits.resolveName("train")]
	if len(splits) == 1 { // the path already selects one split, so look for the training split next to it
		training = nil
		for _, sibling := range s.trainingPaths() {
			if training == nil {
				training, _ = source.List(ctx, strings.TrimSuffix(sibling, "/")) // the sibling may not exist
			}
		}
	}
	training = filelist.Subtract(format.FilterByName(training, d.Format.HasSuffix), d.Files)
	if len(training) == 0 {
		return
	}
	classes, err := archiveClasses(ctx, d.Format, d.Files) // runSearch reports a storage failure
	if err != nil || len(classes) == 0 {
		return // any error is reported later, when the archives are read
	}
	trainingClasses, err := archiveClasses(ctx, d.Format, training)
	if err != nil {
		format.Warn(ctx, fmt.Sprintf("%s: class indices may not match the training split, which cannot be listed: %v", s.path, err))
		return
	}
	// Compare only the labels that both splits use. As with image folders, extra classes may follow the training
	// classes.
	for label := range min(len(classes), len(trainingClasses)) {
		if classes[label] != trainingClasses[label] {
			format.Warn(ctx, fmt.Sprintf("%s: label %d is the class %q, but it is %q in %s; "+
				"to give all splits the same class numbers, unzip each into a directory that is named after its split",
				d.Files[0].Name, label, classes[label], trainingClasses[label], training[0].Name))
			return
		}
	}
}

// archiveClasses returns the class names found in archives, in label order. For remote files, the result is cached
// for offline use.
func archiveClasses(ctx context.Context, f *format.Format, archives []source.File) ([]string, error) {
	ctx, _ = format.CollectWarnings(ctx) // suppress warnings, which are emitted again when the archives are read
	key := archives[0]
	for _, archive := range archives {
		key.Name += stabletext.Sprintf("#classes %q %d %q", archive.Name, archive.Size, archive.Version())
	}
	joined, err := source.Head(ctx, key, func() ([]byte, error) {
		classes, err := f.ArchiveClasses(ctx, archives)
		return []byte(strings.Join(classes, "/")), err
	})
	return slices.DeleteFunc(strings.Split(string(joined), "/"), func(name string) bool { return name == "" }), err
}
