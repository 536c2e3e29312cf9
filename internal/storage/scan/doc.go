// Package scan reads a dataset's files sequentially, and returns their rows in windows, which are small in-memory
// tables. It implements storage.Stream and storage.Scanner. Unlike a shards.Table, it needs only the file listing: it
// does not count rows, use the cache, or shuffle. The caller chooses the files and their order, as the lanes of
// internal/engine/stream do.
//
// # Opening
//
// [Open] divides the files into units (units.go). A [Unit] is the smallest piece of data that can be read
// independently. It is usually one file, but may be several files that hold different columns of the same rows, or a
// portion of an image folder. The public API calls it a StreamFile.
//
// Open then reads the head: roughly the first MiB of the first non-empty unit (head.go). The schema is inferred from
// the head, unless an index or Options.Types specifies it. Each later block of rows is checked against the schema,
// and converted if the conversion is lossless (columns.go). See odd.go for the handling of files whose columns
// differ, and late.go for columns that the head lacks.
//
// # Scanning
//
// [Stream.Scan] returns a [Scanner] for a list of units. Decoders deliver their blocks through a callback, so a
// Scanner runs the decoder in a goroutine (scanner.go, read.go), which copies the rows into a builder (window.go).
// When the builder reaches the [Limit], the goroutine hands the [Window] to [Scanner.Next], and blocks inside the
// callback until Next is called again. A Scanner therefore decodes only while a caller is waiting for it. A window
// owns its memory, and remains valid after its Scanner is closed.
//
// A window ends with the first row that reaches the row or byte limit, or at the end of the last unit. Its spans
// record which rows of which units it contains. For example, if units a, b and c have 6, 3 and 2 rows, and the limit
// is 4 rows:
//
//	window 0   a0 a1 a2 a3   spans: {File 0, Row 0, Rows 4}
//	window 1   a4 a5 b0 b1   spans: {File 0, Row 4, Rows 2} {File 1, Row 0, Rows 2}
//	window 2   b2 c0 c1      spans: {File 1, Row 2, Rows 1} {File 2, Row 0, Rows 2}
//
// Window boundaries depend only on the rows and the limit. They must not depend on block sizes, earlier scans or the
// scan's starting point, which is why measureRows (rows.go) counts bytes row by row. This makes resuming possible: a
// scan that starts at the first span of a window reproduces that window and all later ones. In the example, a scan of
// b and c that skips 2 rows returns window 2. Skipped rows are still decoded, except for entire parts with a known
// row count, such as Parquet row groups.
//
// # Bad rows and missing files
//
// With Options.SkipBad, a scan skips rows that cannot be decoded, and the remainder of any unit that is missing or
// corrupt (bad.go). Each counts once toward the limit, no matter how many scans encounter it. Row numbers in spans
// exclude skipped rows; [Stream.Locate] returns a row's actual number in its file. After a unit is cut short, the
// next window has Gaps set, because it may differ from the same window in an earlier scan. Disk and server failures
// are never skipped, since the rows may still exist.
package scan
