package format

import "fmt"

// nullLists holds a JSON copy of a tensor column that contains null inner lists, which a tensor cannot represent.
type nullLists struct {
	json Column
	data []byte // the tensor column's Data, used to check that the copy still belongs to that column
}

// WithNullLists attaches json, a lossless copy of the same rows, to a tensor column that contains null inner lists.
// The tensor itself can only represent a null list as a list of nulls. [Column.As] uses the copy if the column is
// later converted to JSON. Otherwise the result's Note warns the user.
func (c Column) WithNullLists(json Column) Column {
	c.nullLists = &nullLists{json: json, data: c.Data}
	c.Note = fmt.Sprintf("column %q: null lists within its lists are read as lists of nulls, "+
		"because the column is read as tensors of the shape %v; "+
		"to keep them, store the column as JSON text", c.Name, c.Shape)
	return c
}

// HasNullLists reports whether c was returned by WithNullLists, and its rows have not been replaced since.
func (c Column) HasNullLists() bool {
	if c.nullLists == nil || len(c.Data) == 0 {
		return false
	}
	sameSize := c.Rows == c.nullLists.json.Rows && len(c.Data) == len(c.nullLists.data)
	return sameSize && &c.Data[0] == &c.nullLists.data[0]
}
