// Package scan reads the files of a data set from first row to last, and returns their rows in
// windows: small tables in memory. It implements shards.Stream and shards.Scanner. Unlike a
// shards.Table, it needs only the listing of the files: it counts no rows, and stores nothing in
// the cache. It doesn't shuffle either. The caller chooses the files and their order, as the lanes
// of pipeline/internal/stream do.
//
// # Opening
//
// [Open] divides the files into units (units.go). A [Unit] is the least that can be read alone:
// usually a file, but also files that have the columns of the same rows, or a part of a folder of
// images. The public API calls it a StreamFile.
//
// Open then reads the head, which is about the first MiB of the first unit that has rows (head.go).
// No other rows are known in advance, so the head decides the columns and their types, unless an
// index or Options.Types does. Each later block is checked against them, and converted if that
// changes no value (columns.go). odd.go has the rules for files whose columns differ.
//
// # Scanning
//
// [Stream.Scan] returns a [Scanner] for a list of units. A format decodes a unit by calling a
// function with each block of rows, so a Scanner runs the decoder in a goroutine (scanner.go,
// read.go). That goroutine copies the rows of the blocks into a builder (window.go). When the
// builder reaches the [Limit], the goroutine hands the [Window] to [Scanner.Next], and pauses
// inside the decoder's callback until Next is called again. So a Scanner decodes only while a
// caller waits for it. A window owns its memory, and outlives its Scanner.
//
// A window ends with the first row that reaches the limit of rows or bytes, or with the last unit.
// Its spans say which rows of which units it has. For example, the units a, b and c have 6, 3 and 2
// rows, and the limit is 4 rows:
//
//	window 0   a0 a1 a2 a3   spans: {File 0, Row 0, Rows 4}
//	window 1   a4 a5 b0 b1   spans: {File 0, Row 4, Rows 2} {File 1, Row 0, Rows 2}
//	window 2   b2 c0 c1      spans: {File 1, Row 2, Rows 1} {File 2, Row 0, Rows 2}
//
// The boundaries of windows depend only on the rows and the limit. They must not depend on the
// sizes of blocks, on earlier scans, or on the scan's starting point, and so measure (rows.go) counts
// bytes row by row. That is what lets a run resume: a scan that begins at the first span of a
// window gives that window and all later ones again. In the example, a scan of b and c that skips 2
// rows gives window 2. It still decodes the skipped rows, except for whole parts whose rows the
// format knows, such as the row groups of Parquet.
//
// # Bad rows and lost files
//
// With Options.SkipBad, a scan leaves out a row that can't be decoded, and the rest of a unit that
// is lost or damaged (bad.go). Each counts once toward the limit, however many scans meet it. Spans
// don't count the rows that were left out, and [Stream.Locate] gives a row's true number in its
// file. After a lost unit, the next window has Gaps set, since it may differ from the window of an
// earlier scan. A failure of the disk or the server is never skipped: the rows may still exist.
package scan
