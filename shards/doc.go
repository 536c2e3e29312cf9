// Package shards opens datasets and provides random access to their rows at memory speed. To read a dataset,
// most programs need only [Open], [Options] and [Table.Read]. To write one, use [Create]. To feed a training loop,
// use package pipeline, which builds on this package.
//
// Open supports Arrow, Parquet, images, JSON Lines, CSV, tar archives, token files and other formats, on disk or
// in object storage. Local Arrow files are memory-mapped in place, and other data is decoded into Arrow files once.
// Read copies rows from these files into a batch.
//
// A row of a column is a number, an array of numbers of a fixed shape, such as an
// image, or a list of any length, such as tokens, binary or text. Binary, text and
// booleans are columns of uint8; [Table.Columns] tells them apart. The fields of a
// struct are columns of their own, such as "position.x".
//
// The format is https://arrow.apache.org/docs/format/Columnar.html#ipc-file-format.
package shards
