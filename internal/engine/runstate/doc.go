// Package runstate decides whether a saved run may resume with the current data. It also records what a resume
// needs beyond the options: past changes of the mixture (the weighted sources that the run draws from), and the
// chosen number of lanes (sequences of shards that are read in parallel).
//
// It handles datasets whose row counts are known. Package streamstate does the same for streams.
//
// For a worked example of these terms, see the section "Slots, lanes, stages and bookmarks" in the documentation of
// package [github.com/shardfeed/shardfeed/sampler].
//
// # What a cursor holds
//
// A sampler.Cursor is the saved position of a run. It stores the seed, the global batch size, an epoch, a step,
// and the tail (how an epoch's last, incomplete batch is handled). It is the same on all ranks. It stores neither
// the world size nor a position for each source, since the sampling order is a pure function of the seed, the
// epoch and the position.
//
// The string Cursor.Order identifies the order and the data, as in "keyed/1(60000) over DATA". The pipeline puts a
// fingerprint of the files before that (package fingerprint). DATA has one of two forms:
//
//   - Usually it is a plain description, which only lets a resume notice a difference (description.go).
//   - If the sources have names, the order is "streaming:auto", or the mixture has changed, it is the format
//     name "course/1" followed by a [State] as JSON.
//
// [State.Text] writes DATA, and [Parse] returns a State for either form.
//
// A State has two lists. Sources contains every source that the run has ever had. A source's index in that list is
// its ID. A source keeps its ID when others come and go, and the ID selects its seed. Stages has
// the time spans of the run, each with fixed sources, weights, lanes and epoch length, and with the
// position at which it began. A run without a mixture has one source and one stage.
//
// # Resuming
//
// pipeline.Pipeline.Resume leaves the work to a resumer (internal/engine/resume_counted.go). If the cursor and the
// pipeline both have plain descriptions, and these and the fingerprints match, the pipeline keeps its current
// order. Otherwise, the resumer takes three steps:
//
//   - [Parse] reads the saved State.
//   - [State.Continue] (continue.go) compares it with the current [Data], and returns the State
//     with which the run continues. It also lists the changes, which Resume rejects without
//     Config.AllowChanges.
//   - [State.Build] (order.go) makes the sampler.Order of that State.
//
// The number of ranks matters only after that, when sampler.Distributed divides the positions of
// each step among the ranks. The run continues at the position step × global batch of the same order, so
// with the same global batch each step has the same rows on any number of ranks. Only the rows that
// the tail pads or drops at the end of an epoch differ.
//
// One choice does depend on the ranks: the lanes of "streaming:auto" (package lanes). That is why
// [Component] stores them, and Build uses the stored ones. For example, 24 rows in 12 files at a global
// batch of 8 get 3 lanes on one rank, and 2 lanes on two ranks. A run that began on one rank keeps
// its 3 lanes when it resumes on two.
//
// # Stages of a mixture
//
// Continue first finds the ID of each current source (match.go): by name if both mixtures have
// names, and otherwise by position. It then checks that each known source still has its old rows
// (source.go). If the weights, the epoch length or the sources differ, it appends a stage (mixture.go) that
// begins at the cursor's position. The earlier stages are kept, with two exceptions. If the run has read nothing
// yet, the new stage replaces them. If the program has rewound the cursor to before the start of the last saved
// stage, only that stage is kept (State.cloneAt).
//
// Build passes all stages to sampler.Staged, which computes how many samples each stage has drawn from each
// source. This requires only the weights and the duration of each stage, and not the files of sources that
// were removed. Each source then resumes its own order at that count, so no row is repeated until all rows of
// its source have been read. The exception is a new global batch size in a streaming order: it changes which
// rows each lane reads, so Continue warns that some rows may be repeated early.
//
// For example, the source web has 6 rows, code has 4 and math has 2. They are read in their stored order, in
// epochs of 8 samples. Before stage 2, a file with two more rows (web6 and web7) is appended to web.
//
//	stage  begins at            weights          samples
//	0      epoch 0, position 0  web 1, code 1    web0 code0 code1 web1
//	1      epoch 0, position 4  web 3, math 1    web2 math0 web3 web4
//	2      epoch 1, position 0  web 1, code 1    code2 web5 web6 code3 code0 web7 web0 code1
//
// In stage 1, web continues with row 2, and math gets the ID 2 and begins with row 0. In stage 2,
// code returns under its name, and continues with row 2. web delivers its last old row and then the
// new ones, before it starts again. A [Growth] records that web had 6 rows until stage 2, so Build can
// still make the orders of the earlier stages.
//
// The stages are stored as follows, with each source as an ID and a weight:
//
//	[{"length":8,"parts":[[0,1],[1,1]]},
//	 {"position":4,"length":8,"parts":[[0,3],[2,1]]},
//	 {"epoch":1,"length":8,"parts":[[0,1],[1,1]]}]
//
// Continue fails for any difference that would move rows which were already read: a different order, selection (a
// subset of rows, or row weights) or packing, or other rows in a source that has a selection.
//
// To grow, a source must read its files directly, rather than be packed or concatenated. A source whose files were
// replaced gets a new ID, and so restarts (files.go). Without a mixture, new files need no new stage, since epochs
// then don't depend on each other.
//
// With "streaming:auto", a new stage chooses new lanes for the new weights. A source switches to the new lanes
// when it next reaches the end of its rows. A nested mixture never switches, because its own sources reach
// their ends at different times.
package runstate
