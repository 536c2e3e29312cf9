package bookmark

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// A bookmark is a saved read position in a stream. It consists of 19 integers and two optional parts, PendingInputs and
// Backlog. This file converts a bookmark to and from the text in a checkpoint. The text consists of the
// numbers, a slash, the PendingInputs, a slash, and the Backlog. migrate.go handles a text without slashes.
//
// The numbers are in base 36, and are separated by dots. A nil PendingInputs or Backlog is an empty string. Checkpoints
// rely on this format, so it must not change.

// numericFields returns pointers to b's integer fields in serialization order.
func (b *Bookmark) numericFields() []*int {
	return []*int{
		&b.Lane, &b.Pass, &b.File, &b.Row, &b.Offset, &b.FirstRow, &b.Rows, &b.Hash,
		&b.WindowEnd.File, &b.WindowEnd.Row, &b.PackedLength, &b.Passed,
		&b.RangesLeft, &b.LaneCountChanges,
		&b.EarlierDrops.Skipped, &b.EarlierDrops.TooLong, &b.EarlierDrops.UncountedSkips,
		&b.ChunkDrops.Skipped, &b.ChunkDrops.TooLong,
	}
}

// String serializes b for a checkpoint.
func (b Bookmark) String() string {
	if !b.TracksInputs {
		return b.shortString()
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

// Parse decodes a serialized bookmark. defaultPackedLength is used if text does not store the length of packed rows.
func Parse(text string, defaultPackedLength int) (b Bookmark, err error) {
	if strings.Contains(text, "/") {
		b, err = parseFull(text)
	} else {
		b, err = parseShort(text, defaultPackedLength)
	}
	if err != nil {
		return b, fmt.Errorf("invalid stream read position %.80q: %w", text, err)
	}
	return b, nil
}

var errFieldCount = errors.New("wrong number of fields")

// parseFull decodes a bookmark that tracks its inputs.
func parseFull(text string) (b Bookmark, err error) {
	parts := strings.Split(text, "/") // the numbers, the PendingInputs and the Backlog
	numbers := strings.Split(parts[0], ".")
	if len(parts) != 3 || len(numbers) != len(b.numericFields()) {
		return b, errFieldCount
	}
	b.TracksInputs = true
	err = b.setNumbers(numbers)
	if parts[1] != "" {
		b.PendingInputs = &PendingInputs{encoded: parts[1]}
		err = cmp.Or(err, decode(parts[1], b.PendingInputs.readFrom))
	}
	if parts[2] != "" {
		b.Backlog = &Backlog{encoded: parts[2]}
		err = cmp.Or(err, decode(parts[2], b.Backlog.readFrom))
	}
	return b, err
}

// setNumbers parses numbers, and assigns them to the first numeric fields of b.
func (b *Bookmark) setNumbers(numbers []string) (err error) {
	fields := b.numericFields()
	for i, digits := range numbers {
		const base, maxBits = 36, 48
		n, numberErr := strconv.ParseUint(digits, base, maxBits)
		err = cmp.Or(err, numberErr)
		*fields[i] = int(n)
	}
	return err
}
