package array

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// NPY is the format of numpy.save. Files in one directory, such as images.npy and labels.npy, are columns of one
// table. Numbered files, such as images_0.npy and images_1.npy, are concatenated.
//
// A file starts with a magic string, a 2-byte version, the header length, and the header, which is a Python dict
// literal.
var NPY = &format.Format{
	Name:     "npy",
	Version:  Version,
	Suffixes: []string{".npy"},
	Sniff:    func(head []byte) bool { return bytes.HasPrefix(head, []byte(npyMagic)) },
	Open:     openNPY,
	Divide:   groupNPYFiles,
	Takes:    format.TakesTokens,
	Flat:     format.Always,
}

const npyMagic = "\x93NUMPY"

var numberedName = lazy.Regexp(`^(?:(.*)[-_.])?([0-9]+)$`)

// parseNPYName splits the path of a .npy file into a group key and a column name. For example, "dir/images_0.npy" has
// the key "dir/0" and the column "images". Files with the same key are columns of one table.
func parseNPYName(file string) (key, column string) {
	dir, name := path.Split(strings.TrimSuffix(format.TrimCompression(file), ".npy"))
	if m := numberedName().FindStringSubmatch(name); m != nil {
		return dir + m[2], cmp.Or(m[1], "value")
	}
	return dir, name
}

func openNPY(ctx context.Context, notes note.Sink, set *format.Set) (parts []format.Part, err error) {
	arrays, keys := make([]array, len(set.Files)), make([]string, len(set.Files))
	err = inflight.FromContext(ctx).For(ctx, len(set.Files), parallel.Requests, func(ctx context.Context, i int) (err error) {
		f := &format.File{File: set.Files[i]}
		var name string
		keys[i], name = parseNPYName(f.Name)
		a := &arrays[i]
		if *a, err = readNPYHeader(ctx, f.Name, name, f.OpenSequential); err == nil {
			a.enableRangeReads(f, a.dataOffset+a.rows*a.RowBytes())
		}
		return addMissingHeaderHint(err)
	})
	if err != nil {
		return nil, err
	}
	wantsTokens := set.Tokens != 0 || set.Documents
	mayBeTokens := set.Shared == nil || set.Shared.Tokens
	if wantsTokens && mayBeTokens {
		if files := asTokenFiles(notes, set, arrays, keys); files != nil {
			for _, f := range files {
				if err := f.checkSizeAgainstHeader(ctx); err != nil {
					return nil, err
				}
			}
			return tokenParts(ctx, notes, set, files)
		}
	}
	if names := set.TokenOptions(); names != "" {
		notes.Warnf("ignoring %s: .npy files are read as tokens only if Options.Tokens is set and all "+
			"arrays are one-dimensional with the same integer type", names)
	}
	columns := map[string][]array{}
	for i, key := range keys {
		columns[key] = append(columns[key], arrays[i])
	}
	firstIn := map[string]format.Part{} // the first part in each directory
	for i, key := range keys {
		if columns[key] == nil { // this group was already handled
			continue
		}
		groupParts, err := npyParts(notes, set, columns[key])
		if err != nil {
			return nil, err
		}
		dir := path.Dir(set.Files[i].Name)
		first, ok := firstIn[dir]
		if !ok {
			firstIn[dir] = groupParts[0]
		} else if !haveCommonColumn(first, groupParts[0]) {
			return nil, fmt.Errorf("cannot combine %s and %s: the files are numbered differently and share no columns; "+
				"to read them as columns of the same rows, give them the same number (image_0.npy, label_0.npy), "+
				"or use a pattern such as image_*.npy to read only one set", first.Name, groupParts[0].Name)
		}
		parts = append(parts, groupParts...)
		columns[key] = nil
	}
	return parts, nil
}

// haveCommonColumn reports whether two parts have a column with the same name.
func haveCommonColumn(a, b format.Part) bool {
	names := map[string]bool{}
	for _, c := range a.Columns {
		names[c.Name] = true
	}
	return slices.ContainsFunc(b.Columns, func(c format.Column) bool { return names[c.Name] })
}

// npyParts returns the parts that read the given arrays as columns of one table. An array that is unsupported, or
// whose row count differs from the largest array's, becomes a column that fails only when it is used, so that the
// other arrays stay readable.
func npyParts(notes note.Sink, set *format.Set, arrays []array) ([]format.Part, error) {
	var read []array
	var faulty []format.Column
	addFaulty := func(a array, column, why string) {
		faulty = append(faulty, format.UnreadableColumn(column, 0, fault.Optionf("%s: cannot read a NumPy array as a dataset column: "+
			"%s, or select other columns with Options.Columns",
			a.file, why)))
	}
	largest := slices.MaxFunc(arrays, func(a, b array) int { return cmp.Compare(a.rows*a.RowBytes(), b.rows*b.RowBytes()) })
	for _, a := range arrays {
		switch {
		case a.unsupportedReason == scalarReason && largest.unsupportedReason == "":
			notes.Warnf("skipping %s: %s", a.file, a.unsupportedReason)
		case a.unsupportedReason != "":
			addFaulty(a, a.Name, a.unsupportedReason)
		case a.rows != largest.rows:
			addFaulty(a, a.Name, fmt.Sprintf("the array has %d rows, but %s has %d; "+
				"store arrays of a different length (such as a test split) in separate files", a.rows, largest.file, largest.rows))
		case a.fields == nil:
			read = append(read, a)
		default:
			if len(arrays) == 1 && a.fields[0].name != "" { // a single structured array needs no prefix for its columns
				a.Name = ""
			}
			a.fields = slices.DeleteFunc(a.fields, func(f npyField) bool {
				c := f.column(joinWithDot(a.Name, f.name), nil)
				if c.Kind == "" {
					addFaulty(a, c.Name, fmt.Sprintf("unsupported dtype %c%d in column %q; convert the column",
						f.code, f.size, c.Name))
				}
				return c.Kind == ""
			})
			if len(a.fields) > 0 {
				read = append(read, a)
			}
		}
	}
	if len(read) == 0 {
		return nil, errors.New(faulty[0].Fault)
	}
	for i, a := range read {
		read[i].isSkipped = !slices.ContainsFunc(a.columns(), func(c format.Column) bool { return set.Wanted.Has(c.Name) })
	}
	parts, err := splitIntoParts(set, read)
	if err != nil {
		return nil, err
	}
	for i, p := range parts {
		parts[i] = p.WithFaulty(faulty)
	}
	named := map[string]bool{}
	for _, c := range parts[0].Columns {
		if named[c.Name] {
			return nil, fmt.Errorf("%s: duplicate array or field name %q; rename one of them", parts[0].Name, c.Name)
		}
		named[c.Name] = true
	}
	return parts, nil
}

// groupNPYFiles implements Format.Divide. It groups the files that are columns of one table (see parseNPYName), and
// returns each group as a list of indices into files.
func groupNPYFiles(files []source.File) (groups [][]int) {
	groupByKey := map[string]int{}
	for i, f := range files {
		key, _ := parseNPYName(f.Name)
		if _, ok := groupByKey[key]; !ok {
			groupByKey[key], groups = len(groups), append(groups, nil)
		}
		groups[groupByKey[key]] = append(groups[groupByKey[key]], i)
	}
	return groups
}
