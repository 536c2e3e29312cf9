// Package upload writes tables to object storage. Several processes can share the work without a shared
// disk: each calls [Begin], and then the methods of the returned [Attempt]. To write a table from a single
// process, pass a URL to shards.Create instead.
//
// The rows are divided into parts. An [Attempt] at a part writes each shard to a local directory and
// passes it to Add. After Done, it calls Parts. If all parts are done, it calls Join and Clean. An
// attempt may be killed at any moment, run again on another machine, or run twice at once. The package
// always guarantees the following:
//
//   - Readers see the whole table or an error, because they reject the shards until there is an index.json.
//   - A part never mixes the rows of attempts that disagree.
//   - A finished table never changes.
//   - Objects that were not created by an attempt are never changed or removed.
package upload

// # Objects
//
// Object storage has no locks and no renames. The protocol builds on a conditional write instead,
// create-if-absent: of several requests that create one name, exactly one succeeds. Each attempt also
// generates a random token and includes it in its shard names, so two attempts never write the same
// shard object. An unfinished output has these objects below its prefix:
//
//	part-00003-000001-TOKEN.arrow     an attempt's shard 1 of part 3
//	.upload/attempt-TOKEN             registers the token, marking its shards as part of the upload
//	.upload/plan.json                 the number of parts, and Config.Plan
//	.upload/record-00003-000001.json  record 1 of part 3
//	.upload/classes-SHA256            a class file that records refer to; see package classfile
//	.upload/commit-TOKEN.json         the files that an attempt will write to finish the output
//
// Begin (upload.go) fails if the prefix has any other object. It registers the token, creates the plan
// or compares it with the stored one, and reads the part's records. These objects are a stored
// format: later releases resume from them.
//
// # Records
//
// An uploaded shard is committed only once a record refers to it. The records of a part form an append-only log
// (record.go). Each describes one step: a shard with its size and checksum, or the end of the part.
// Their names are consecutive numbers without a token, so attempts compete for each number, and all see
// the same log. A record may also have a note, in which the caller stores its progress.
//
// Add (add.go) uploads the shard, and then tries to create the next record. The attempt that creates it
// wins that step. One that finds the name taken reads the winner's record, and removes its own shard.
// If both shards have the same rows, size and checksum, it adopts the winner's shard and continues. Otherwise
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
// With Config.Resume, a later attempt continues after the recorded shards. Without it, the attempt starts
// the part again. It reuses recorded shards for as long as they and their notes equal its own. At the
// first difference it appends a record with an earlier step number, which replaces the steps from there
// on. An older attempt that still runs then finds that its last step is no longer in effect, and gets
// ErrOvertaken. An attempt can replace only steps that were recorded before its own Begin. For later
// ones, the first record wins, as above. If the output has several parts, a finished part can't start
// again, since another attempt may be joining it. The exception is an obsolete part (Config.IsObsolete),
// which no attempt joins. Its shards stay until Clean.
//
// # Finishing
//
// Several attempts may find all parts done, and call Join (join.go). Each stores a commit with the
// content of all files that it will write. It then creates the hidden files and the stored lengths, and
// finally index.json, which lists the recorded shards. The attempt that creates index.json has finished the output.
// With several tables, the winner is decided by the table whose name sorts first. If the winner is killed
// before it has written the others, the next attempt writes them from the winner's commit.
//
// Clean (clean.go) removes the shards that have a registered token and that no index.json lists, with
// the plan and the records. The tokens and commits are removed last, because they identify the upload's objects: if
// the process is killed, another attempt can still clean up. An attempt checks its token before it creates a
// record, so an attempt that is still running after Clean removes its new shard and fails with ErrOvertaken.
//
// An attempt with Config.Temporary stores no plan and no records. It keeps its steps in memory, and
// finishes in the same way. shards.Create makes such attempts, and so do a conversion with one part,
// and a Python write that keeps no progress.
