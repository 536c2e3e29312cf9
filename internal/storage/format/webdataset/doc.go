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
// __meta__ is skipped, as is everything that package clutter lists, except for a caption such as license.txt
// beside license.wav. Files without an extension are skipped with a warning. A hard or symbolic link
// has the contents of its target in the archive.
//
// Concatenated archives are read to the end of the last one. Other data after an end marker is an error, and so
// are more zeros than a writer's padding. Up to 21 KiB of padding is always accepted. Longer padding is accepted
// if it matches a tar --blocking-factor of 112, 126, or a power of two up to 65536.
//
// These raise a [note.Doubt]:
//
//   - Sample keys name both a training and a held-out split. The keys of each archive are compared with each other,
//     and with the dataset's first samples, so the result does not depend on which other archives have been read.
//     Callers that read every archive also compare all of them, with [FindMixedSplits].
//   - A directory such as test/ lies among the classes of an archive.
//   - A link's target is not in the archive, or a file is a cloud drive's placeholder.
//   - A dot in a file's name has cut its key short.
//   - The files of each sample are in different directories, such as images/ and labels/.
//   - A directory, or one of several concatenated archives, is a copy of another.
//
// The files of a sample needn't be adjacent, but the archive is then read again, as it is if it has links.
// Large files in a local, uncompressed archive aren't copied: the cache refers to them.
package webdataset
