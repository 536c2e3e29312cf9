// Package bookmark defines the position of a stream's lane as a cursor stores it. It opens no files
// and starts no goroutines. Package stream runs the lanes, and its comment has a worked example.
//
// # Terms
//
// A stream divides its files among lanes. A lane reads a group of files in each pass, and shuffles
// them one window of rows at a time. A stored row is a row of a file. The transform turns each stored
// row into any number of documents. These become the rows of the lane, either one each, or cut into
// pieces and packed. A section is a range of the lane's rows that are produced together. A row is
// delivered once a training step has received it, and pending until then.
//
// A cursor is the saved position of a run, and a rank is one of its training processes. A slot is a
// fixed part of the global batch, and the slots of a lane take its rows in turn. A deal is one division
// of the files among the lanes. A run begins with deal 0, and each change of the number of lanes begins
// the next.
//
// # What a cursor stores
//
// A [Bookmark] ties a section to the files. For example, it says "rows 5 to 8 of lane 1 were made from
// the window that begins at row 0 of file 0 in pass 1". To resume at row 6, the lane makes that section
// again, and skips one row.
//
// That isn't enough after a change of the transform, the packed length or a file, because the section
// then has different rows. So a bookmark also has a [Record], which lists the stored rows behind the
// pending rows 6 to 8. The record has a [Selection] for each window. A selection has a [Unit] for
// stored rows that were only partly delivered.
//
// After such a change, the lane jumps: it turns its records into a [Backlog] of stored rows, reads those
// first, and then continues with its passes. Cursors store the backlog until the lane has finished it.
//
// On a resume, [Start] holds the bookmarks of all ranks. It sorts them into a [List] for each lane, and
// decides whether they are complete enough for a change.
//
// [Bookmark.String] describes the stored form. Saved positions rely on it, so it must not change.
package bookmark
