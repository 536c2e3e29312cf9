// Package mds reads MDS datasets, as written by MosaicML's Streaming library. A dataset is a directory of shard
// files, which are listed in a manifest named index.json. A merged index.json supersedes those in its subdirectories.
//
// Each column has an encoding. Numbers, ndarray and str keep their types. The other encodings are read as follows:
//
//	str_int                  int64
//	str_float, str_decimal   float64, with a warning if decimals are rounded
//	json                     a column for each field
//	jpeg, png                an image
//	pil                      a tensor; an image if widths or channels differ in the first 256 MiB
//	jpeg_array, list[…]      a JSON list of image files in base64
//	bytes                    bytes, or an image if the first value is an image
//	pkl, anything else       bytes, with a warning; pickles are never loaded
package mds
