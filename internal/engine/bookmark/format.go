package bookmark

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
)

// A bookmark is a saved read position in a stream. It consists of 19 integers and two optional parts, PendingInputs and
// Backlog. This file converts a bookmark to and from the text in a checkpoint. The text has one of three formats:
//
//	v0.2.0    the first 8 numbers
//	v0.3.0    the first 12 numbers
//	current   all 19 numbers, a slash, the PendingInputs, a slash, and the Backlog
//
// The numbers are in base 36, and are separated by dots. A nil PendingInputs or Backlog is an empty string. Checkpoints
// rely on these formats, so they must not change.

const (
	numbersInV020 = 8
	numbersInV030 = 12
)

// numericFields returns pointers to b's integer fields in serialization order.
func (b *Bookmark) numericFields() []*int {
	return []*int{
		&b.Lane, &b.Pass, &b.File, &b.Row, &b.Offset, &b.FirstRow, &b.Rows, &b.Hash,
		// Added in v0.3.0:
		&b.WindowEnd.File, &b.WindowEnd.Row, &b.PackedLength, &b.Passed,
		// Added in the current format:
		&b.RangesLeft, &b.LaneCountChanges,
		&b.EarlierDrops.Skipped, &b.EarlierDrops.TooLong, &b.EarlierDrops.UncountedSkips,
		&b.ChunkDrops.Skipped, &b.ChunkDrops.TooLong,
	}
}

// String serializes b for a checkpoint. A bookmark parsed from an older format lacks the newer fields, so it is written
// in the v0.3.0 format.
func (b Bookmark) String() string {
	if !b.IsCurrentFormat {
		return joinNumbers(b.numericFields()[:numbersInV030])
	}
	pending, backlog := b.encodedParts()
	return joinNumbers(b.numericFields()) + "/" + pending + "/" + backlog
}

// Size returns len(b.String()) without copying the potentially long encodings of b.PendingInputs and b.Backlog.
func (b Bookmark) Size() int {
	pending, backlog := b.encodedParts()
	b.PendingInputs, b.Backlog = nil, nil
	return len(b.String()) + len(pending) + len(backlog)
}

func joinNumbers(numbers []*int) string {
	var text []byte
	for i, n := range numbers {
		if i > 0 {
			text = append(text, '.')
		}
		text = strconv.AppendInt(text, int64(*n), 36)
	}
	return string(text)
}

// encodedParts returns the serialized forms of b.PendingInputs and b.Backlog. A nil field yields "".
func (b Bookmark) encodedParts() (pending, backlog string) {
	if b.PendingInputs != nil {
		pending = b.PendingInputs.encoded
	}
	if b.Backlog != nil {
		backlog = b.Backlog.encoded
	}
	return pending, backlog
}

// Parse decodes a bookmark serialized by this release or an earlier one. The v0.2.0 format does not store the length of
// packed rows, so defaultPackedLength is used for it.
func Parse(text string, defaultPackedLength int) (b Bookmark, err error) {
	b.PackedLength = defaultPackedLength
	parts := strings.Split(text, "/") // the numbers, the PendingInputs and the Backlog
	numbers := strings.Split(parts[0], ".")
	fields := b.numericFields()
	b.IsCurrentFormat = len(parts) == 3 && len(numbers) == len(fields)
	isOldFormat := len(parts) == 1 && (len(numbers) == numbersInV020 || len(numbers) == numbersInV030)
	if !b.IsCurrentFormat && !isOldFormat {
		return b, fmt.Errorf("invalid stream read position %.80q: wrong number of fields", text)
	}
	for i, digits := range numbers {
		const base, maxBits = 36, 48
		n, numberErr := strconv.ParseUint(digits, base, maxBits)
		err = cmp.Or(err, numberErr)
		*fields[i] = int(n)
	}
	if b.IsCurrentFormat && parts[1] != "" {
		b.PendingInputs = &PendingInputs{encoded: parts[1]}
		err = cmp.Or(err, decode(parts[1], b.PendingInputs.readFrom))
	}
	if b.IsCurrentFormat && parts[2] != "" {
		b.Backlog = &Backlog{encoded: parts[2]}
		err = cmp.Or(err, decode(parts[2], b.Backlog.readFrom))
	}
	if err != nil {
		return b, fmt.Errorf("invalid stream read position %.80q: %w", text, err)
	}
	return b, nil
}
