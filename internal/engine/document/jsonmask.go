package document

import (
	"bytes"
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
)

// DecodeJSONMask converts a column of JSON texts such as [true,false] to lists of bytes such as 1 0. Both have the same
// type, so it overwrites the memory of c. If maxLength is not 0, it truncates the lists to that length.
//
// A text that is not a list of booleans, zeros and ones becomes an empty list. err describes the last such text, which
// is in badRow.
func DecodeJSONMask(c *batch.Column, maxLength int) (badRow int, err error) {
	masks := c.Data[:0]
	start := 0
	for row := range c.Rows {
		text := c.Data[start:c.Offsets[row+1]]
		start += len(text)
		mask, rowErr := decodeMask(c.Name, text)
		if rowErr != nil {
			badRow, err = row, rowErr
		}
		if maxLength > 0 {
			mask = mask[:min(len(mask), maxLength)]
		}
		masks = append(masks, mask...)
		c.Offsets[row+1] = int32(len(masks))
	}
	c.Data = masks
	return badRow, err
}

// decodeMask decodes one text in place. The readers of JSON write texts without white space.
func decodeMask(column string, text []byte) (mask []byte, err error) {
	if len(text) == 0 || string(text) == "null" {
		return nil, nil
	}
	items, isList := bytes.CutPrefix(bytes.TrimSuffix(text, []byte("]")), []byte("["))
	if !isList {
		return nil, notMaskError(column, text)
	}
	mask = text[:0]
	for len(items) > 0 {
		var item []byte
		item, items, _ = bytes.Cut(items, []byte(","))
		switch string(item) {
		case "true", "1":
			mask = append(mask, 1)
		case "false", "0":
			mask = append(mask, 0)
		default:
			return nil, notMaskError(column, item)
		}
	}
	return mask, nil
}

func notMaskError(column string, found []byte) error {
	return fmt.Errorf("column %q contains %.40q, but a mask must be a list with true or false, or 0 or 1, for each token", column, found)
}
