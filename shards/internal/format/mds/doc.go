// Package mds reads the directories that MosaicML's Streaming writes. A merged index.json replaces those
// below it. Numbers, ndarray and str keep their types. The other encodings become:
//
//	str_int                  int64
//	str_float, str_decimal   float64; rounded decimals give a warning
//	json                     a column for each field
//	jpeg, png                an image
//	pil                      a tensor; an image if widths or channels differ in the first 256 MiB
//	jpeg_array, list[…]      a JSON list of image files in base64
//	bytes                    bytes, or an image if the first value is one
//	pkl, others              bytes, with a warning; pickles are never run
package mds
