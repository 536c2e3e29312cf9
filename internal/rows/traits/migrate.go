package traits

// CorrectionPrefix distinguishes an element of Traits.Corrections from the warnings that it is reported and stored with.
// It must not change, because the cache and indexes store warnings as text.
const CorrectionPrefix = "changed since v0.12.0: "
