package note

import (
	"strings"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
)

// Indexes and the cache store a note, and the fault of a column, as one string. This file is the only place that recovers a kind from such text, so
// the following phrases must not change.
const (
	correctionPrefix = "changed since v0.12.0: "
	mismatchPhrase   = ": it doesn't agree with "
	// FirstDotAdvice ends the messages about files whose key was cut off by a dot in their name.
	FirstDotAdvice = "the name of a sample ends at its first dot, so rename files that have a dot in it"
	// RespelledPhrase occurs in the fault of a column whose name is spelled differently in another file.
	RespelledPhrase = "differ only in case, so each would be null in the other's rows"
)

// String returns the text that is stored for n.
func (n Note) String() string {
	if n.Kind == KindCorrection {
		return correctionPrefix + n.Correction.String()
	}
	return n.Text
}

// Compare orders notes by their stored text.
func Compare(a, b Note) int { return strings.Compare(a.String(), b.String()) }

// MarshalText implements encoding.TextMarshaler.
func (n Note) MarshalText() ([]byte, error) { return []byte(n.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (n *Note) UnmarshalText(stored []byte) error {
	*n = Note{Text: string(stored)}
	if text, ok := strings.CutPrefix(n.Text, correctionPrefix); ok {
		*n = Note{Kind: KindCorrection, Correction: ParseCorrection(text)}
	} else if file, _, ok := strings.Cut(n.Text, mismatchPhrase); ok {
		n.Kind, n.File = KindMismatch, file
	} else if strings.HasSuffix(n.Text, FirstDotAdvice) {
		n.Kind = KindDottedName
	}
	return nil
}

// ParseCorrection is the inverse of correction.Correction.String, for the corrections that an index stores.
func ParseCorrection(text string) correction.Correction {
	if reason, ok := strings.CutPrefix(text, correction.V13.Prefix()); ok {
		return correction.Correction{LastWrong: correction.V13, Reason: reason}
	}
	return correction.Correction{LastWrong: correction.V12, Reason: text}
}

// IsRespelledFault reports whether fault, the stored format.Column.Fault of a column, is about the spelling of its name.
func IsRespelledFault(fault string) bool { return strings.Contains(fault, RespelledPhrase) }
