// Package atomicdir creates directories atomically, with all their files or not at all. It also locks directories.
//
// To create data/train, a writer fills a hidden sibling directory, such as data/.train.tmp-5d0c7e1a, and then renames
// it. The rename is atomic, so a reader finds all files or none. If two writers race, the second gets fs.ErrExist.
// [WriteFile] replaces a single file in the same way, and [MkdirAll] creates the directories above either. What
// these calls have reported as done survives a power cut.
//
// A killed writer leaves its hidden directory behind, and the next [New] removes it. To make abandoned directories
// recognizable, each writer holds a flock on a .lock file in its directory. The kernel releases the lock however the
// process exits, so an unlocked directory has no writer.
//
// Many bucket mounts cannot rename directories. [Check] and [CheckInside] detect this before any data is written. If
// the final rename fails anyway, [Move] moves the files one by one (mount.go). It moves index.json first, so that
// shard readers reject the half-moved directory.
//
// [Lock] uses the same kind of lock file to keep other processes out of a permanent directory, such as a checkpoint
// directory. That lock is process-wide, so [Reserve] provides exclusion within a process. Where locks are local to
// each machine, an [Owner] stops a run that another one has replaced.
package atomicdir
