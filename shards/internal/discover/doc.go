// Package discover finds the files of a data set, their format and their splits. Its warnings go to
// format.Warn. docs/formats/files.md has the rules that users need.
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
// of each other, and empty.go of files that have lost their content.
package discover
