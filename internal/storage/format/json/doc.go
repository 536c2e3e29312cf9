// Package json reads JSON Lines, arrays of objects, and the JSON layouts that pandas writes. Other formats use
// [Decoder] for embedded JSON values. docs/formats/json.md shows the layouts.
//
// A "member" is a key of an object, together with its value. Data is "irregular" if its columns cannot be determined
// row by row, for example because a member has mixed types. Most data is read once. Irregular data needs an extra
// schema inference pass, whose result is called a "plan": see [NewPlan].
//
// # Finding the rows
//
// If a file is a single object, detect.go decides where its rows are. If the object contains exactly one array of
// objects, that array holds the rows. If the object also contains other data, the array must have a conventional key,
// such as data, rows or records. In a dataset of several files, each file might be one row, so the array must both
// have a conventional key and be the only data. The pandas layouts "columns" and "index" are recognized by keys that
// are numbers, dates or tuples. Any other object is one row. That is an error if the object seems to contain the
// rows of the whole dataset, and so are integer keys that look like IDs.
//
// A DataFrame's index is dropped, except that "columns" and "index" store non-integer keys in the column __key__, and
// "table" keeps a named index.
//
// # Columns
//
// Each member of an object becomes a column, such as meta.url, and an empty key becomes the column Unnamed. Arrays of
// numbers are columns too. A member that is null in all rows has no column in batches, since it could have any type.
// Nulls do not affect the column order: see [format.Key]. These values are kept as JSON text:
//
//   - mixed types, non-numeric arrays, and integers that no type represents exactly;
//   - an object whose column names would collide with other columns, as in {"a": {"b": 1}, "a.b": 2};
//   - a map, that is, an object whose keys are data. An object counts as a map if it would produce over 100 columns
//     and fill under 1 % of them, over 1,000 and fill under 10 %, or 10,000. A column such as scores.user7 can still
//     be selected by name.
//
// Any other empty object produces no columns, and causes a warning.
//
// A lone surrogate becomes U+FFFD, 1e999 becomes infinity, and a duplicate key keeps its last value. Each causes a
// warning, as do a few strings in a numeric column. If bad rows are skipped, these rows count as bad, and so does a
// row whose type differs from earlier rows of its file. They are omitted if the limit allows skipping all of them and
// no other row needs a plan.
package json
