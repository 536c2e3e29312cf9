// Package cachedir manages the directory of the cache, which all processes of a machine share.
// docs/concepts/cache.md describes it for users.
//
// The directory has an [Entry] for each data set. An entry has decoded chunks, a [Copy] of a Python
// dataset, a row-wise copy ([Rows]), or a plan of packed rows. All kinds use the same mechanisms:
//
//   - [Ensure] lets one process build something, while the others wait.
//   - An [Account] reserves room in the budget, and evicts what nobody uses.
//   - [Seal] and [Check] detect damage, since the files aren't synced.
//
// The package removes only files that it can prove to be its own.
package cachedir
