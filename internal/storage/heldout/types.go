package heldout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/scan"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Types compares the column types of a held-out split with those of its training split.
type Types struct {
	path    string // of the held-out split, for messages
	isCSV   bool
	mayFail bool                     // see Training.isSameTable
	trained map[string]format.Column // the training split's types of the columns that are compared
	opts    Options

	// Widenings contains the conversions that the held-out split needs so far.
	Widenings format.Widenings
}

// Options describes how a held-out split is read.
type Options struct {
	Wanted     format.Wanted
	Types      map[string]string   // see shards.Options.Types
	Categories map[string][]string // see shards.Options.Categories
	Notes      note.Sink
	// KeepsTimeUnits indicates that rows contain times as values with their own units.
	KeepsTimeUnits bool

	IsStreaming, IsIndexing bool
}

// CompareTypes finds the wider types that the columns of split must take from train, which preview describes. It
// returns an error if a selected column cannot be converted. An index stores that error with the column instead.
// The result is nil if the splits cannot be compared.
func CompareTypes(split Split, train Training, preview scan.Preview, o Options) (*Types, error) {
	path, found := split.Path, split.Found
	maxFiles := 1 // a stream takes its types from the first file, and a table compares its final types again
	if o.IsIndexing {
		maxFiles = MaxPreviewFiles
	}
	own, err := split.Preview(maxFiles, nil)
	if err == nil && own.Types == nil && maxFiles < len(found.Files) { // the first file has no rows
		own, err = split.Preview(MaxPreviewFiles, nil)
	}
	if err != nil {
		return nil, train.ReportUncompared(path, err, o.Notes.Warn)
	}
	c := &Types{path: redact.Path(path), trained: map[string]format.Column{}, opts: o}
	c.isCSV = found.Format != nil && found.Format.Takes&format.TakesCSV != 0
	c.mayFail = train.isSameTable(columnNames(own.Types), columnNames(preview.Types))
	var widened []format.Column
	if preview.IsPartial && !o.IsStreaming { // a training stream also takes its types from the first rows
		widened, err = train.findWidenedTypes(preview, o.Wanted)
		if err = train.ReportUncompared(path, err, o.Notes.Warn); err != nil {
			return nil, err
		}
	}
	widenedNames := columnNames(widened)
	hasLaterValue := func(name string) bool { return slices.Contains(widenedNames, name) }
	unchanged := slices.DeleteFunc(slices.Clone(preview.Types), func(c format.Column) bool { return hasLaterValue(c.Name) })
	for _, column := range slices.Concat(unchanged, widened) {
		_, isCategorical := o.Categories[column.Name]
		isEmpty := train.Found.Format != nil && train.Found.Format.Uncounted && !preview.Filled[column.Name] && !hasLaterValue(column.Name)
		if isCategorical || o.Types[column.Name] == "category" {
			if err := c.checkCategoryUnit(column, own.Types); err != nil {
				return nil, err
			}
		}
		if o.Wanted.Has(column.Name) && o.Types[column.Name] == "" && !isCategorical && !isEmpty {
			c.trained[column.Name] = column
		}
	}
	// A column without values has an arbitrary type. Values are read only for the columns whose types differ.
	if differences := c.compare(own.Types); len(differences) > 0 {
		names := slices.Sorted(maps.Keys(differences))
		trainedValues, trainErr := train.Preview(MaxPreviewFiles, names)
		ownValues, err := split.Preview(MaxPreviewFiles, names)
		if err = cmp.Or(trainErr, err); err != nil {
			return nil, train.ReportUncompared(path, err, o.Notes.Warn)
		}
		for name, widening := range differences {
			isEmptyInTraining := widening.Unit == 0 && !trainedValues.Filled[name] && !hasLaterValue(name)
			if isEmptyInTraining || widening.Fault != "" && !ownValues.Filled[name] {
				delete(c.trained, name)
			}
		}
	}
	isTable := !o.IsStreaming && !o.IsIndexing
	if isTable && found.Shards == nil { // the caller passes Widen the types that result from decoding all files
		return c, nil
	}
	_, err = c.Widen(own.Types)
	return c, err
}

// findWidenedTypes opens the training split, and returns the types of the columns that have another kind or time unit than
// in preview. It returns nothing for a large split, even if that is cached, so that the result never depends on the cache.
func (t Training) findWidenedTypes(preview scan.Preview, wanted format.Wanted) (widened []format.Column, err error) {
	if source.TotalSize(t.Found.Files) > cache.MaxEagerBytes {
		return nil, nil
	}
	var columns []string
	if len(MissingColumns(wanted, preview)) == 0 { // use the cache entry that training uses
		columns = wanted
	}
	types, err := t.Decode(columns)
	previewed := map[string]format.Column{}
	for _, c := range preview.Types {
		previewed[c.Name] = c
	}
	for _, c := range types {
		// A column without values is stored as numbers, so that kind is no evidence of a later value.
		first, stored := decode.StoredType(previewed[c.Name]), decode.StoredType(c)
		if stored.Kind != first.Kind || stored.Unit != first.Unit {
			widened = append(widened, c)
		}
	}
	return widened, err
}

// checkCategoryUnit returns an error if trained, a categorical column of times, has another unit among the held-out
// split's types. The name of such a category is a count of the file's unit, so one instant would get two codes.
func (c *Types) checkCategoryUnit(trained format.Column, types []format.Column) error {
	i := slices.IndexFunc(types, func(own format.Column) bool { return own.Name == trained.Name && own.Unit != 0 })
	if i < 0 || trained.Unit == 0 || trained.Unit == types[i].Unit || !c.mayFail {
		return nil
	}
	return fault.Optionf("shards: %s: column %q has the type %v, but %v in the training split, so one time "+
		"would get two categories; write it with the same time unit in all splits", c.path, trained.Name, types[i], trained)
}

// Widen adds the conversions that a held-out split with the given types needs to c.Widenings, and reports whether
// there are any new ones. c may be nil.
func (c *Types) Widen(types []format.Column) (hasChanged bool, err error) {
	if c == nil {
		return false, nil
	}
	differences := c.compare(types)
	for _, name := range slices.Sorted(maps.Keys(differences)) {
		widening := differences[name]
		if isTime := c.trained[name].Unit != 0; isTime && c.opts.KeepsTimeUnits {
			continue
		}
		if widening.Fault != "" && !c.opts.IsIndexing {
			return false, fault.Optionf("shards: %s", widening.Fault)
		}
		if c.Widenings == nil {
			c.Widenings = format.Widenings{}
		}
		c.Widenings[name], hasChanged = widening, true
		if widening.Fault == "" {
			c.opts.Notes.Correct(correction.TrainingTypes)
		}
		delete(c.trained, name)
	}
	return hasChanged, nil
}

// compare returns a conversion or an error message for each of types that disagrees with the training split.
func (c *Types) compare(types []format.Column) format.Widenings {
	differences := format.Widenings{}
	for _, own := range types {
		trained, ok := c.trained[own.Name]
		if !ok || own.Fault != "" || trained.Fault != "" {
			continue
		}
		if widening := c.compareColumn(own, trained); widening != (format.Widening{}) && (c.mayFail || widening.Fault == "") {
			differences[own.Name] = widening
		}
	}
	return differences
}

func (c *Types) compareColumn(own, trained format.Column) format.Widening {
	isNumber := func(column format.Column) bool {
		isNumeric := column.Kind == ipcfile.Number || c.isCSV && column.Kind == ipcfile.Bool
		return isNumeric && len(column.Shape) == 0 && column.Unit == 0
	}
	advice := "write it with the same type in all splits"
	switch {
	case own.Unit != 0 && trained.Unit != 0 && own.Unit > trained.Unit:
		return format.Widening{Unit: trained.Unit}
	case own.Unit != 0 && own.Unit < trained.Unit:
		advice = "write it with the same time unit in all splits"
	case trained.Kind == ipcfile.Text && isNumber(own):
		if c.isCSV || own.HasPlainIntegers() {
			return format.Widening{Text: true}
		}
	case own.Kind == ipcfile.Text && isNumber(trained):
		if c.isCSV {
			advice = "to read it as text, as IDs with leading zeros require, set its type to string in Options.Types for all splits; " +
				"if the text marks missing values, list it in the csv setting na_values"
		}
	default:
		return format.Widening{}
	}
	const text = "%s: column %q has the type %v, but %v in the training split; %s; to skip the column, omit it from Options.Columns"
	return format.Widening{Fault: fmt.Sprintf(text, c.path, own.Name, own, trained, advice)}
}
