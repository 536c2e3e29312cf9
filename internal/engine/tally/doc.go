// Package tally counts the rows and tokens that a run with streams has delivered, for
// pipeline.Consumed.
//
// Any rank can compute the number of rows from the sampling order. But only the rank that reads a packed row knows how
// many tokens it has, and ranks don't talk to each other. So each rank counts its own share, and saves it in its cursor
// (its saved position). The run's counts are the sum of all shares. For background, see "Slots, lanes, stages and
// bookmarks" in package sampler.
//
// # Saved counts
//
// A rank saves its [RankCounts] as one field among the space-separated bookmarks of its cursor:
//
//	#RANK/WORLD:ALL.ROWS.TOKENS.PADDING
//
// ALL is the rows of all ranks together, and the other three counts are this rank's share. The counts
// are in base 36. With several sources, each has such a group of counts, separated by commas. A source
// without tokens has only ALL.ROWS. Python appends @EPOCH.STEP if the counts are older than the cursor:
// see RankCounts.Since. This is a stored format.
//
// For example, 2 ranks have delivered 40 packed rows of length 8, which contain 305 tokens:
//
//	rank   ALL   ROWS   TOKENS   PADDING   saved in base 36
//	0      40    20     150      10        #0/2:14.k.46.a
//	1      40    20     155      5         #1/2:14.k.4b.5
//
// At a resume, exactly one rank must take over each share. [RunCounts.ShareOf] gives the share of old
// rank r to new rank r modulo the new number of ranks. If the example resumes with 1 rank, that
// rank takes over both shares. If it resumes with 3, the third rank starts from zero.
//
// A share is incomplete if the new rank doesn't get the old rank's cursor, or if that cursor contains
// no counts. The rank then saves only ALL from there on. Consumed still knows the rows from that, and
// reports the tokens as unknown. A sum that lacks a share is never reported.
//
// # Counting on one rank
//
// A running total is not sufficient. Steps are read ahead of the training loop, in any order and sometimes
// twice, and the loop may skip some that were read. A program may also ask for the cursor of an earlier step.
// So [History] (history.go) keeps a record for each recent step, and [History.At] adds up only the records
// that the training loop has passed.
//
// History also tracks segments: runs of steps that were delivered consecutively. Each segment has the
// counts at its start. A resume or a jump begins a new one. If the loop gets steps 0 to 9 and then 20
// to 24, the second segment starts at step 20 with the counts of 10 steps. The counts before step 25
// are those plus the records of steps 20 to 24. Steps 10 and 11 don't count, even if they were read
// ahead. If a record is missing, At marks the share as incomplete. To bound its memory, History compacts old
// records into a snapshot, and keeps at least the latest 1,024.
package tally
