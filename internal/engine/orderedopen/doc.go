// Package orderedopen opens sources in parallel, but reports warnings, progress and errors in the order
// of the sources, as if it had opened one after another.
//
// [Scope.Each] opens the sources. [Scope.Hooks] wraps a source's hooks (callbacks), so that their calls are queued until all
// earlier sources are open. If source 2 warns while source 0 is still opening, the user gets that warning once sources
// 0 and 1 are open, or never if one of them fails. So messages have the same order in every run, and a hook that
// several sources share needs no more locking than for one source.
//
// A source may itself be a mixture, and call Each again. Its calls then wait for the earlier sources at both levels.
package orderedopen
