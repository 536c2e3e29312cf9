// Package upload makes tables in an object store. Several processes can share the work, and they need
// no shared disk: each calls [Begin], and the methods of its [Attempt]. To write a table from one
// process, give a URL to shards.Create instead.
//
// The rows are divided into parts. An [Attempt] at a part writes each shard to a local directory, and
// gives it to Add. After Done it calls Parts. If all parts are done, it calls Join and Clean. An
// attempt may be killed at any moment, run again on another machine, or run twice at once. These rules
// hold in any case:
//
//   - Readers see the whole table or an error: they refuse the shards until there is an index.json.
//   - A part never mixes the rows of attempts that disagree.
//   - A finished table never changes.
//   - Objects that no attempt has made are never changed or removed.
//
// # Objects
//
// A store has no locks and no renames. The protocol builds on a conditional write instead,
// create-if-absent: of several requests that create one name, exactly one succeeds. Each attempt also
// draws a random token and puts it into the names of its shards, so two attempts never write the same
// shard object. An unfinished output has these objects below its prefix:
//
//	part-00003-000001-TOKEN.arrow     an attempt's shard 1 of part 3
//	.upload/attempt-TOKEN             proof that the shards with this token are ours
//	.upload/plan.json                 the number of parts, and Config.Plan
//	.upload/record-00003-000001.json  record 1 of part 3
//	.upload/commit-TOKEN.json         the files with which an attempt means to finish
//
// Begin (upload.go) fails if the prefix has any other object. It registers the token, creates the plan
// or compares it with the stored one, and reads the part's records. These objects are a stored
// format: later releases resume from them.
//
// # Records
//
// An uploaded shard counts only once a record names it. The records of a part are an append-only log
// (record.go). Each has one step of the part: a shard with its size and checksum, or the part's end.
// Their names are consecutive numbers without a token, so attempts compete for each number, and all see
// the same log. A record may also have a note, in which the caller stores its progress.
//
// Add (add.go) uploads the shard, and then tries to create the next record. The attempt that creates it
// wins that step. One that finds the name taken reads the winner's record, and removes its own shard.
// If both shards have the same rows, size and checksum, it adopts the winner's, and goes on. Otherwise
// it stops with [ErrOvertaken]. Attempt.compareWithLog makes that decision.
//
// For example, a scheduler runs part 3 twice, as attempts A and B. Both write the same two shards:
//
//	A                            B
//	uploads shard 0-A            uploads shard 0-B
//	creates record 0: 0-A        finds record 0 taken, and equal; removes 0-B
//	uploads shard 1-A            uploads shard 1-B
//	is killed                    creates record 1: 1-B
//	                             creates record 2: the end
//
// The part consists of 0-A and 1-B. No record names 1-A, so readers never get its rows, and Clean
// removes it.
//
// With Config.Resume, a later attempt goes on after the recorded shards. Without it, the attempt starts
// the part again. It reuses recorded shards for as long as they and their notes equal its own. At the
// first difference it appends a record with an earlier step number, which replaces the steps from there
// on. An older attempt that still runs then finds that its last step is no longer in effect, and gets
// ErrOvertaken. An attempt can replace only steps that were recorded before its own Begin. For later
// ones, the first record wins, as above. If the output has several parts, a finished part can't start
// again, since another attempt may be joining it.
//
// # Finishing
//
// Several attempts may find all parts done, and call Join (join.go). Each stores a commit with the
// content of all files that it will write. It then creates the hidden files and the stored lengths, and
// at last index.json, which lists the recorded shards. The attempt that creates index.json has finished
// the output. With several tables, the index.json of the first by name decides. If the winner is killed
// before it has written the others, the next attempt writes them from the winner's commit.
//
// Clean (clean.go) removes the shards that have a registered token and that no index.json lists, with
// the plan and the records. The tokens and the commits go last, since they prove what is ours: after a
// kill, another attempt can still clean the rest. An attempt checks its token before it creates a
// record. So one that is still running after Clean removes its new shard, and gets ErrOvertaken.
//
// An attempt with Config.Temporary stores no plan and no records. It keeps its steps in memory, and
// finishes in the same way. shards.Create makes such attempts, and so do a conversion with one part,
// and a Python write that keeps no progress.
package upload
