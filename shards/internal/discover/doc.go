// Package discover turns a path into the files of a data set, in the order of their rows, and finds
// their format. It reads listings, small files that describe the data, and the first bytes of data
// files, but no rows. docs/formats/files.md has the rules for users.
//
// [Find] narrows a listing down in these steps:
//
//  1. It lists the path with package source (search.go). A snapshot holds the listing to the files of
//     an earlier search (snapshot.go). Uploaded shards count only if an index.json lists them
//     (uploads.go, listed.go). If the path names an index, that is the result.
//  2. It chooses a config, if a data set card has several (card.go).
//  3. It divides the files into splits, by the card or by their names, and picks those that the options
//     ask for (layout.go, splits.go).
//  4. If all chosen files are local Arrow files, they become Found.Shards, which package mapped opens
//     in place (arrow.go). Otherwise package format/all chooses the format, and package cache decodes
//     them.
//  5. It checks the result, for example against the log of a Delta table (logs.go), and finds the
//     classes of a folder of images (classes.go).
//
// For example, a directory has README.md, train-0.csv, train-1.csv and test-0.csv. With Options.Split
// "train", Find returns the two training files and the format csv. Without a split it fails with a
// [SplitError], since reading all files would train on the test set.
//
// No file that looks like data is left out silently. It is read, belongs to another split or config, or
// is reported (unread.go). Warnings go to format.Warn.
//
// # Splits
//
// A data set card (card.go) or a saved DatasetDict names the splits. Otherwise, the names of the files do
// (layout.go and splits.go). The rules follow Python's datasets, with these differences:
//
//   - Files are sorted by name, not by the patterns of a card.
//   - Keywords may have capitals, and any character but a letter separates them: Train/ and split=test/ are
//     splits.
//   - Only data files decide: train.py doesn't.
//   - The outermost directory with a keyword decides: val/train/ is in the validation split only.
//   - More splits are found: in training_data/{train,test}.csv, in test.csv beside train/, and in
//     unsupervised-00000-of-00001.csv beside such shards of train.
//   - A keyword may be an ordinary word. blood-test.csv and height.csv are read together, with a warning,
//     but news_test.csv beside news_train.csv or news.csv is a split. Images in train/ beside bus/ are a
//     class.
//   - A class is the outermost directory, as in torchvision, and a single class also has a label. A class
//     that the training split lacks doesn't renumber the others (classes.go).
//   - The reader settings of a card, such as sep, are ignored with a warning. .huggingface.yaml isn't read.
//   - Directories that begin with one underscore are left out, with a warning.
//
// A config without files doesn't count, so that a partial download opens.
//
// # Files that may give wrong rows
//
// Delta, Iceberg and Hudi keep deleted rows in their Parquet files. logs.go refuses such a directory unless
// its log shows that all files are live:
//
//   - Delta: the last version has exactly these files, without deletion vectors or column mapping.
//   - Iceberg: the current snapshot has this number and size of files, and no delete files.
//   - Hudi: each file group has one file, from a commit in the active timeline.
//
// foreign.go refuses a directory whose rows would all come from the metadata or chunks of another library,
// such as Zarr, Lance, litdata, TFDS, LeRobot or a tokenizer. copies.go warns of files that may be copies
// of each other, and empty.go of files that have lost their content. numbering.go warns if shards with names
// such as train-00001-of-00005 are missing or stale, and energon.go of splits that only Megatron Energon knows.
//
// # Numbered shards
//
// The check for missing and stale shards matches names as follows:
//
//   - Numbers may start at 0 or 1, and may have any number of digits. The forms 1-of-5, 1_of_5 and 1of5 are
//     all recognized.
//   - One series of files may be spread over several directories.
//   - A shard counts as missing only if the path, or the pattern in the card, would have selected it. If
//     shards 3 and 4 are absent, *.parquet causes a warning, but train-0000[0-2]-* doesn't.
//   - An index repeats the warnings for the path that it was built from.
package discover
