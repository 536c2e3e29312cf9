// Package json reads JSON lines, lists of objects, and the layouts of pandas. [Objects] also serves the
// formats that have JSON values. docs/formats/json.md shows the layouts.
//
// # Finding the rows
//
// If a file is one object, detect.go decides which part of it holds the rows. If the object has one list of objects,
// that list has them. If it also has other data, the list needs a usual name, such as data, rows or
// records. In a data set of several files, each file might be a row, so the list needs both such a name and
// no other data beside it. The layouts "columns" and "index" of pandas are recognized by keys that are
// numbers, dates or tuples. An ambiguous object is one row, with a warning.
//
// The index of a DataFrame is left out, except that "columns" and "index" put keys other than integers into
// the column __key__, and "table" keeps a named index.
//
// # Columns
//
// Each member of an object becomes a column, such as meta.url, and an empty key gives the column Unnamed.
// Lists of numbers are columns too. A member that is null in all rows has no column in batches, since it
// could have any type. Nulls don't change the order of the columns: see [format.Key]. These values stay JSON:
//
//   - mixed types, other lists, and integers that no type holds exactly;
//   - an object whose columns would have the names of others, as in {"a": {"b": 1}, "a.b": 2};
//   - a map, whose keys are data. An object is a map if it would give over 100 columns and fill under 1 %
//     of them, over 1,000 and fill under 10 %, or 10,000. A column such as scores.user7 can still be chosen
//     by name.
//
// Any other empty object has no columns, and gives a warning.
//
// Most data is read once. Irregular data is read again, to make a plan: see [NewPlan].
//
// A lone surrogate becomes U+FFFD, 1e999 becomes infinity, and a repeated key keeps its last value. Each
// gives a warning, and so do a few words among numbers. If bad rows are skipped, such rows count as bad,
// and so does a row whose type differs from earlier rows of its file. They are left out if the limit allows
// all of them and no other row needs a plan.
package json
