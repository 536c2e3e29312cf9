// Package webdataset reads WebDataset tar archives. A file in an archive is called a "member", and its name up
// to the first dot is the "key" of its sample. The files 7.jpg and 7.cls form one row with the columns __key__, jpg
// and cls. The last extension of a file determines its type:
//
//	image extensions, .img, .image        an image
//	.cls, .cls2, .class, .index, .inx,
//	.id, .count                           int64; text if the first samples have other values
//	.txt, .text, .transcript              text
//	.json, .jsn                           a column for each field, such as json.width
//	.npy                                  a tensor or text; records and objects stay bytes
//	.gz                                   by the extension before it
//	others                                bytes
//
// A file that can't be parsed is an error only if its column is read. If some samples have a .jpg and
// others a .png, all images go into the first sample's column, and likewise for audio and video. The folder
// __meta__ is skipped. So are links and files without an extension, with a warning.
//
// The rows end at the archive's end marker. Data after it, or more zeros than a writer's padding, causes a
// warning that makes shards.Verify fail. Up to 21 KiB of padding is always accepted. Longer padding is accepted
// if it matches a tar --blocking-factor of 112, 126, or a power of two up to 65536. If the rows weren't
// counted in advance, the warning comes only when reading reaches the end of the file.
//
// The files of a sample needn't be adjacent, but the archive is then read again. Large files in a local,
// uncompressed archive aren't copied: the cache refers to them.
package webdataset
