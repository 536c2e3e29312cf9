// Package stream reads datasets whose row counts are not known in advance. It shuffles, transforms and numbers their
// rows deterministically, so that a sampler can refer to them by index and a run can resume at any step. For an
// introduction to the terms, see "Slots, lanes, stages and bookmarks" in package sampler.
//
// An input row is a row of a file. The transform is the user's function that turns input rows into documents. Each
// document becomes one row of the stream, unless packing combines the documents into rows of a fixed length. A row
// is delivered once a training step has received it, and pending until then.
//
// The files are divided among a number of lanes. A lane is an endless sequence of shuffled, transformed and perhaps
// packed rows. Row r of lane l has the sample number l*endless.LaneRows + r.
//
// This package runs the lanes, and produces the row for a given sample number. Other packages do the rest:
//
//   - endless.Order decides which samples belong to each step.
//   - storage.Scanner decodes the files.
//   - Package streamstate stores the choices of a run, such as the number of lanes.
//   - Package bookmark defines the stored position of a lane.
//
// # Lanes, passes, windows and chunks
//
// The files are divided into one group for each lane, with about equal bytes (filegroups.go).
//
// A pass is one reading of a group, with its files in a random order. In pass p, lane l
// reads group (l+p) mod lanes. The groups rotate because equal bytes need not give equal rows,
// while all lanes are read equally fast: a lane that kept a small group would repeat it more often
// than the others. Each lane counts its own passes, and they have no connection to epochs.
//
// A lane reads a pass in windows (window.go). A window is a run of input rows that is held in
// memory and shuffled. It may span files, but not passes. Its shuffled rows go to the transform
// a few at a time, as a [TransformBatch], and the transform may return any number of rows for each.
//
// A chunk (chunk.go) is a run of consecutive rows of a lane that are produced and buffered together. Without packing,
// it is the result of one TransformBatch. With packing, it is normally the packed rows of one window. A packed row
// consists of pieces, each a document or a part of one.
//
// With packing, there are two exceptions (fullrows.go). If other columns, such as images, are kept with the tokens
// (Packing.Keep), a chunk may cover only part of a window, to limit memory. If a window produces too few packed rows, a
// chunk may cover several windows.
//
// Nothing carries over from one chunk to the next. So row r of a lane depends only on the files, the [Config], the
// [Packing] and the [Order], and never on the rank, the timing or an earlier resume. Everything below relies on that.
// Checkpoints also rely on the exact groups, window limits, transform batch sizes and seeds: to change one of them, add
// a format version in package streamstate.
//
// # Slots and ranks
//
// A slot is a fixed part of the global batch (see endless.Order). Each lane serves a range of neighboring slots,
// which take its rows in turn. Each rank also reads a range of slots, and opens only the lanes that serve them.
// The slots do not depend on the number of ranks, so a step has the same rows on any number of ranks. If several
// ranks share a lane, each produces all of the lane's rows, and uses only those of its own slots.
//
// The slots need not divide evenly. A slot on the border between two lanes alternates between them, so that all
// lanes are read equally fast. A slot on the border between two ranks has its rows split between them.
//
// For example, take the files a, b and c with 6, 3 and 2 rows of one size, two lanes and windows of 4 rows, without
// shuffling or a transform. The groups are {a} and {b, c}. Each window is one chunk, shown in brackets:
//
//	row      0  1  2  3    4  5    6  7  8  9    10
//	lane 0  [a0 a1 a2 a3] [a4 a5] [b0 b1 b2 c0] [c1] ...    pass 1 begins at row 6
//
//	row      0  1  2  3    4    5  6  7  8    9  10
//	lane 1  [b0 b1 b2 c0] [c1] [a0 a1 a2 a3] [a4 a5] ...    pass 1 begins at row 5
//
// With a global batch of 4 in 4 slots, each step takes two rows from each lane. On two ranks, rank
// 0 reads lane 0 and rank 1 reads lane 1:
//
//	step 0   a0 a1 | b0 b1
//	step 1   a2 a3 | b2 c0
//	step 2   a4 a5 | c1 a0
//	step 3   b0 b1 | a1 a2
//
// # Reading
//
// A pipeline calls [Open], [Stream.Pack] if it packs, [Stream.InferColumns], [Stream.ConfigureLanes] and
// [Stream.Resume]. For each step, it then calls [Stream.Prefetch] for all samples so that their lanes work at once,
// [Stream.Await], and [Stream.Read], which copies the rows into a batch.
//
// A lane is idle until one of its rows is requested. It then starts a read session (lane.go) at its last bookmark
// (saved file position) before that row, or at row 0 if it has none. The session's producer (produce.go) reads windows,
// transforms their rows in parallel, and adds the chunks in order. The producer stays about one chunk ahead of the
// requests, and the lane evicts the chunks behind them. A request for an evicted row starts a new session. After an
// error, the lane returns that error for all later rows until [Stream.Retry].
//
// # Bookmarks and resuming
//
// The step of a checkpoint determines the number of each lane's next row. It does not determine where that row is in
// the files, because the rows were never counted and the transform may drop some. A [bookmark.Bookmark] provides that
// link for one chunk. It has the pass, the file and row at which the window begins, the range of the lane's rows in the
// chunk, and a hash of these rows.
//
// A lane records a bookmark for each chunk that it produces. A rank's checkpoint contains the current bookmarks of that
// rank's lanes ([Stream.Bookmarks]), and pipeline.JoinCursors joins the states of all ranks.
//
// [Stream.Resume] only hands the bookmarks to the lanes. The first request then regenerates the bookmarked chunk, and
// the lane compares it with its bookmark. A lane without a bookmark replays all its rows from row 0, which is slow but
// produces the same rows. A resume on another number of ranks needs nothing more: the lanes and slots stay, and each
// rank uses the bookmarks of the lanes that it now reads.
//
// In the example, the checkpoints after step 2 have these bookmarks:
//
//	lane 0: pass 0, file 0, row 4; 4 rows before it; 2 rows    [a4 a5]
//	lane 1: pass 1, file 0, row 0; 5 rows before it; 4 rows    [a0 a1 a2 a3]
//
// If the run resumes on four ranks, ranks 2 and 3 share lane 1. Both regenerate [a0 a1 a2 a3], and in step 3 they take
// rows 6 and 7 of the lane, which are a1 and a2.
//
// # Changing the transform, the packed length or a file
//
// A chunk that differs from its bookmark is an error, unless the resume allows changes. Then, before any row is read, a
// check produces the bookmarked chunks again (compare.go). That is the only way to detect a new transform. A lane whose
// chunks match their bookmarks continues exactly.
//
// A lane that differs cannot reproduce its old rows. So each saved bookmark stores [bookmark.PendingInputs], which
// describes the pending part of the chunk in terms of input rows (contents.go). Most input rows are delivered either
// entirely or not at all, and take one bit.
//
// An input row can also be partly delivered, because packing split its document, or because it produced several
// documents. For such a row, the bookmark stores a fingerprint of each document, and lists the pending pieces
// ([bookmark.PartialInput]). They are delivered if the new transform produces the same documents, and are otherwise
// counted as skipped. If the transform does not say which row produced each document ([TransformBatch.SetInputs]), all
// rows of one call are tracked together.
//
// A state that would be too large stores less detail, so that a change skips more documents.
//
// A lane that differs restarts (restart.go): it reads its pending input rows first, and then continues with its own
// passes. The rows to read first are its backlog ([bookmark.Backlog]), which is stored as a list of file ranges.
// Usually there is one range: the current window, restricted to the rows that the bookmark lists as pending.
//
// After a restart, the new rows take the row numbers that have not been delivered yet. These may have gaps, because
// some slots take rows ahead of others. If rows 0 to 5 and 7 were delivered, the new rows are numbered 6, 8, 9 and
// so on.
//
// If the example resumes after step 2 with a transform that converts to upper case, lane 1 has the backlog a1 a2 a3,
// and step 3 is B0 B1 | A1 A2.
//
// A restart depends only on the bookmarks, so ranks that share a lane restart in the same way. The point of the restart
// is stored as a bookmark without rows. Checkpoints include the backlog until the lane has read all of it. The
// backlog's chunks have pending input lists like any others, so a second change is handled like the first.
//
// If the number of lanes changes, all lanes restart, with backlogs that divide the rest of the current pass
// (rebalance.go). Lanes may then read the same file, and each takes a share of its rows ([bookmark.RowPartition]).
//
// migrate.go handles loaded bookmarks that have no pending input lists.
//
// After a restart, a replay from row 0 would no longer reproduce the run's rows. So the checkpoint marks the stream as
// changed, and each later resume needs a bookmark for every lane ([bookmark.ResumeState.CheckResumable]). If the resume
// allows changes, a lane without a bookmark restarts at an estimated position instead (estimate.go).
//
// A change may not show in a rank's own lanes. So each rank also checks the first few lanes that have bookmarks, even
// if it does not read them.
//
// Package streamstate handles changes to the list of files. It rejects new files. It keeps a lost or replaced file in
// [Order] with its old size, so that the groups stay the same. A lane that skips a lost file produces a chunk that
// differs from its bookmark. The lane accepts that chunk even if the resume allows no changes, and drops its bookmarks
// from there on.
package stream
