// Package csv reads CSV and TSV files. docs/formats/csv.md lists the settings, which override automatic
// detection.
//
// The "head" is the start of a file, from which its "dialect" (separator, quoting and padding) is detected. The
// "traits" of a field are the properties that determine its type. A "run" is a sequence of rows that package csvscan
// can decode in bulk.
//
// # Detection
//
// The first 500 rows or 64 KiB of a file decide its dialect (detect.go, head.go, header.go and quoting.go):
//
//   - The separator is a comma, tab, semicolon or vertical bar, the character in Excel's line "sep=", "::", or
//     the spaces between numbers. A file with semicolons may have decimal commas.
//   - Titles, metadata and comments above the header are skipped, with a warning. Above a table of two
//     columns, pairs such as "Station,Oslo" count as metadata only if an empty row follows them and the
//     table's first column has numbers or dates.
//   - The first row is the header, unless it has only numbers and they are not consecutive like 0,1,2. If it
//     resembles the rows below, it is data or an error (headless.go). Files named like Spark's, part-00000-…-c000.csv, have no
//     header if their first rows look like data.
//   - A quoted field escapes a quote as "" or, as Spark does, with a backslash. A TSV file may have no
//     quoting. If these rows don't reveal the style, the first later row that does decides.
//   - Spaces around names and numbers are removed. So are spaces before text, if one follows every
//     separator. All spaces are kept if an option names a column with its spaces.
//
// Blank lines are skipped, and so are rows of only separators, with a warning. Columns without a name are
// f0, f1 and so on, and are left out if they are empty. A repeated name a becomes a.1. See package colnames.
//
// A "doubt" is an error that names the setting which says what is meant. There are doubts about files that may not be
// tables (doubts.go), unusual separators (separators.go), stray quotes (quoting.go), further header rows
// (extra_headers.go) and totals (totals.go).
//
// The text is UTF-8, or UTF-16 with a byte order mark. Other bytes are an error in the header and in the
// columns that are read. If bad rows are skipped, such bytes make a row bad in any column.
//
// # Types
//
// A column gets the first of bool, int64, uint64, float64 and string that holds all its values, unless
// Options.Types specifies a type (types.go). It stays text, with a warning, if a number type would change a value:
// for integers beyond 64 bits, 1e999, and fractions mixed with an integer that float64 would round. Across
// files, only the first 32 KiB of up to 32 files are checked for such integers. An integer found later makes
// its column unreadable.
//
// A column of zero-padded identifiers stays text too (infer.go). notation.go chooses the decimal mark, and
// format.Spelling says which cells share a category or hash code.
//
// An empty field is null. Among numbers or booleans, so are NA, N/A, n/a, #N/A, <NA>, NaN, nan, NAN, -NaN,
// -nan, null, NULL and None. In a column of text, "" is empty text, unless all fields are quoted or there
// is no other column.
package csv
