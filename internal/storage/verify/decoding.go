package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/format/json"
	"github.com/shardfeed/shardfeed/internal/storage/format/webdataset"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// verifyWithInference is like verifyByDecoding. If files that contain JSON fail, it infers a schema from all rows and
// tries again, as Open does, because the rows may simply differ in structure.
func verifyWithInference(
	ctx context.Context, notes note.Sink, path string, f *format.Format, set *format.Set, decodeImage func([]byte) error, report func(Problem),
) Totals {
	if f.HasJSON(set.Files) {
		first, warnings := notes.Collect()
		if v := verifyByDecoding(ctx, first, path, f, set, decodeImage, func(Problem) {}); v.Bad == 0 {
			notes.Add(warnings()...)
			return v
		}
		plan, err := json.NewPlan(ctx, f, *set, nil)
		if plan == nil && errors.Is(err, format.ErrInColumn) {
			report(newFileProblem(path, err))
			return Totals{Files: len(set.Files), Bad: 1}
		}
		set = &format.Set{Files: set.Files, Options: set.Options, Mode: format.Mode{Plan: plan}}
	}
	return verifyByDecoding(ctx, notes, path, f, set, decodeImage, report)
}

// verifier counts files and rows, and reports each problem once.
type verifier struct {
	Totals
	report func(Problem)
	seen   map[string]bool // the error messages already reported
}

func newVerifier(files int, report func(Problem)) *verifier {
	return &verifier{Totals{Files: files}, report, map[string]bool{}}
}

func (v *verifier) reportBad(name string, err error) {
	if !v.seen[err.Error()] { // related files can fail with the same error
		v.seen[err.Error()] = true
		v.Bad++
		v.report(newFileProblem(name, err))
	}
}

// verifyByDecoding verifies files that cannot be memory-mapped by decoding all their rows. It calls report for each
// problem.
func verifyByDecoding(
	ctx context.Context, notes note.Sink, path string, f *format.Format, set *format.Set, decodeImage func([]byte) error, report func(Problem),
) Totals {
	files := set.Files
	v := newVerifier(len(files), report)
	open := func(files ...source.File) ([]format.Part, error) {
		return f.Open(source.WithPeeking(ctx), notes, &format.Set{Files: files, Options: set.Options, Mode: set.Mode})
	}
	for _, file := range files {
		if discover.IsUnexpectedlyEmpty(file) {
			v.reportBad(file.Name, fmt.Errorf("%s: %w", file.Name, discover.ErrEmpty))
		}
	}
	if !f.HasManifest { // files that a manifest refers to must stay in the set
		files = source.Filter(files, func(file *source.File) bool { return !discover.IsUnexpectedlyEmpty(*file) })
	}
	if len(files) == 0 {
		return v.Totals
	}
	emptyFiles := v.Bad
	parts, err := open(files...)
	if err != nil { // find the files that fail to open, and verify the rest
		var good []source.File
		for _, file := range files {
			if _, err := open(file); err != nil {
				v.reportBad(file.Name, err)
			} else {
				good = append(good, file)
			}
		}
		parts = nil
		if v.Bad > emptyFiles && len(good) > 0 {
			parts, err = open(good...)
		}
		if err != nil && v.Bad == emptyFiles {
			v.reportBad(path, err)
		}
	}
	v.verifyParts(ctx, notes, path, parts, set.Choice, decodeImage)
	return v.Totals
}

// partResult is the outcome of decoding one part.
type partResult struct {
	types  []format.Column
	rows   int
	images mapped.BadImages
	err    error
}

// decodeParts decodes parts and their images in parallel.
func decodeParts(ctx context.Context, notes note.Sink, path string, parts []format.Part, decodeImage func([]byte) error) []partResult {
	results := make([]partResult, len(parts))
	size := int64(0)
	for _, p := range parts {
		size += p.Bytes
	}
	// Cancellation is recorded as the error of each part, so the loop itself must not be canceled.
	_ = parallel.For(context.WithoutCancel(ctx), len(parts), cache.Workers(ctx, path, len(parts), size), func(_ context.Context, i int) error {
		r := &results[i]
		hasValues := map[string]bool{}
		r.types, r.rows, r.err = decode.InferSchema(ctx, notes, parts[i], func(columns []format.Column, first int) {
			if first == 0 {
				r.images = nil
			}
			for _, c := range columns {
				if !c.IsAllNull() {
					hasValues[c.Name] = true
				}
				if decodeImage != nil && c.Kind == ipcfile.Image {
					r.images.Find(c.Name, first, c.Rows, func(row int) error {
						if c.Null != nil && c.Null[row] {
							return nil
						}
						return decodeImage(c.Row(row).Data)
					})
				}
			}
		})
		for k, c := range r.types {
			if !hasValues[c.Name] { // the type of an empty column is arbitrary
				r.types[k] = format.Nulls(c.Name, 0)
			}
		}
		return nil
	})
	return results
}

// recordResult counts the rows of p, and reports its error or its corrupt images.
func (v *verifier) recordResult(ctx context.Context, notes note.Sink, path string, p format.Part, r partResult, decodeImage func([]byte) error) {
	if isFaultOfOneSample(p, r.err) {
		v.verifyInSlices(ctx, notes, path, p, r.err, decodeImage)
		return
	}
	v.Rows += r.rows
	switch {
	case r.err != nil:
		v.reportBad(failedFile(p, r.err), r.err)
	case p.FileOf != nil: // each image is a file
		for _, image := range r.images {
			v.Bad++
			file, _ := p.FileOf(image.Row)
			v.report(Problem{file, -1, image.Err})
		}
	case r.images != nil:
		v.reportBad(p.Name, r.images.Err())
	}
}

// verifyParts decodes parts in parallel, counts their rows, and reports decoding errors, incompatible schemas and
// corrupt images.
func (v *verifier) verifyParts(ctx context.Context, notes note.Sink, path string, parts []format.Part, choice format.Choice, decodeImage func([]byte) error) {
	results := decodeParts(ctx, notes, path, parts, decodeImage)
	var types []format.Column
	var schemas decode.Schemas
	for i, r := range results {
		schemas.Add(parts[i].Name, r.types)
		if r.err == nil {
			var all []format.Column
			if all, r.err = decode.MergeChecked(types, r.types, parts[i]); r.err == nil {
				types = all
			}
		}
		v.recordResult(ctx, notes, path, parts[i], r, decodeImage)
	}
	decode.MarkRespelled(types, func(yield func(string, []format.Column) bool) {
		for i, r := range results {
			if !yield(parts[i].Name, r.types) {
				return
			}
		}
	})
	if i := slices.IndexFunc(types, func(c format.Column) bool { return c.Fault != "" }); i >= 0 {
		v.reportBad(path, errors.New(types[i].Fault))
	}
	unrelated, warning := schemas.Compare()
	if warning != "" {
		notes.Warn(warning)
	}
	for _, doubt := range []*note.Doubt{webdataset.FindMixedSplits(path, decode.Parts(parts).SplitKeys()), unrelated} {
		if doubt == nil {
			continue
		}
		if err := choice.Check(*doubt); err != nil {
			v.reportBad(path, err)
		}
	}
}

// newFileProblem converts err to a Problem for the named file, removing any redundant file name prefix from the
// message. For a *format.RowError, it uses the file recorded in the error.
func newFileProblem(name string, err error) Problem {
	if row, ok := errors.AsType[*format.RowError](err); ok {
		return Problem{row.File, -1, fmt.Errorf("row %d: %w", row.Row, row.Err)}
	}
	if text, ok := strings.CutPrefix(err.Error(), name+": "); ok {
		err = format.Mark(errors.New(text), err)
	}
	return Problem{name, -1, err}
}
