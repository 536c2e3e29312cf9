package format

import (
	"context"
	"strings"

	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// NoteCorrection records that v0.12.0 read different rows or labels from the same path and options, so that a position
// which it has saved no longer applies. reason is a clause such as "the files in a recycle bin are no longer read".
//
// A correction is stored and replayed like a warning (see [Warn]), but is shown only if such a position is loaded.
func NoteCorrection(ctx context.Context, reason string) { Warn(ctx, traits.CorrectionPrefix+reason) }

// NoteCorrectionAfterV13 is like NoteCorrection, for rows or labels that v0.13.0 also read differently.
func NoteCorrectionAfterV13(ctx context.Context, reason string) {
	NoteCorrection(ctx, fingerprint.AfterV13+reason)
}

// IsCorrectionAfterV13 reports whether message comes from NoteCorrectionAfterV13.
func IsCorrectionAfterV13(message string) bool {
	return strings.HasPrefix(message, traits.CorrectionPrefix+fingerprint.AfterV13)
}

// CutCorrection returns the reason that was passed to NoteCorrection. ok is false if message is a warning.
func CutCorrection(message string) (reason string, ok bool) {
	return strings.CutPrefix(message, traits.CorrectionPrefix)
}
