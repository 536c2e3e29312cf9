// Package streamstate decides whether a checkpointed run that reads streams can resume with the current data. It also
// stores the settings that are needed to resume but cannot be derived from the run's options.
//
// A stream is divided into lanes, which are independent sequences of rows. The global batch is divided into slots,
// which take their rows from the lanes. A bookmark is a lane's position in its files. For a worked example, see "Slots,
// lanes, stages and bookmarks" in package sampler.
//
// A stage is a period of the run with fixed weights and epoch length. An indexed dataset is one whose number of rows is
// known in advance. A stream's rows are not counted.
//
// # What a cursor holds
//
// A sampler.Cursor is the saved position of a run. Its field Order is a format name ("stream/1 ", "stream/2 " or
// "stream/3 ") followed by a [State] as JSON. The State is the same on all ranks, and together with the seed it
// defines the order of the rows. It has:
//
//   - The number of slots, and the number of lanes of each stream (lanes.go). They are chosen at the
//     start of the run, from the global batch and the weights, and are stored because those may change.
//     They do not depend on the number of ranks. The number of slots is usually the largest divisor of the
//     global batch up to 64: see chooseSlots. If the user later sets a different number of lanes, a new
//     stage restarts the stream and may split the slots.
//   - Every source that the run has had, with the settings that must stay the same (sources.go). A
//     source's index is its ID, which selects its seed. Indexed datasets may be mixed with the
//     streams.
//   - For each stream, a digest of the names and sizes of its files (digest.go). It is small
//     for any number of files, but can identify the files that were lost or replaced if they are few.
//   - The stages (endless.Stage). Each also determines how many rows a step takes from each slot.
//
// sampler.Cursor.Bookmarks differs between ranks. It is a list of space-separated entries (bookmarks.go): the bookmarks
// of the rank's lanes, flags for the streams that have changed, and the rank's counts of delivered rows (package
// tally). Joining the cursors of all ranks concatenates their entries.
//
// # Resuming
//
// pipeline.Pipeline.Resume delegates to resumeWithStreams (internal/engine/resume_streams.go), which calls [Parse] and then
// [State.Resume] (resume.go). State.Resume finds the ID of each current source, checks its settings and files
// (match.go), and appends a stage if necessary (stages.go). It lists the changes, which the pipeline rejects without
// Config.AllowChanges. [Run.Order] then makes the sampling order, a endless.Order. The rank and the world size matter
// only from here on: Endless.Deal divides the order among the ranks. The stages and the step determine how many rows
// each lane has delivered. The pipeline hands these numbers and the bookmarks to each stream as a bookmark.ResumeState
// (internal/engine/resume_lanes.go).
//
// A different world size needs no new stage. Different weights, sources or epoch lengths do.
//
// A new global batch size needs a stage if it is not a multiple of the number of slots, or if it does not divide
// the position, which is the number of rows consumed in the epoch. This does not require Config.AllowChanges.
//
// For example, a stream with epochs of 40 rows begins at a global batch of 4, and gets 4 slots. After 3 steps it is at
// position 12. At a global batch of 12, it continues with step 1 and the same State. A global batch of 6 is not a
// multiple of 4, so the slots must take turns supplying an extra row. A second stage therefore begins where the first
// ends, at [epoch, position] = [0, 12]:
//
//	[{"rows":40,"weights":[1],"to":[0,12]},
//	 {"global":6,"from":[0,12]}]
//
// # How it differs from runstate
//
// Package runstate has the same job for runs without a stream, and a run cannot switch between the two. Both have
// sources with IDs and a list of stages, and this package uses runstate to order indexed datasets, to parse
// descriptions of data and to describe changed weights. The packages differ because a position in uncounted rows cannot
// be found by arithmetic alone:
//
//   - runstate stores JSON only if it must, and its cursors are the same on all ranks. Here the
//     JSON is always stored, and each rank adds its bookmarks.
//   - runstate lets a source grow. Here new files are rejected, since they would change which
//     files each lane reads.
//   - runstate needs a new global batch to divide the position. Here any global batch works at any
//     step.
//   - runstate matches sources by name, or else by position. Here a source without a name is also
//     found by its files or its path: see matchSources.
//   - In runstate, a cursor that was rewound to before its last stage reads what a new run would.
//     Here such a cursor is an error.
//   - In runstate, rows that are dropped at the end of an epoch, as with DropLast, are skipped (see
//     samplePosition in internal/engine/resume_counted.go). Here the next epoch continues with the next unread row, so
//     DropLast shortens the stage's epochs instead.
package streamstate
